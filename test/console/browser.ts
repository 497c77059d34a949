// Drives the console in a headless browser: Chromium, from PATH or named by the variable CHROMIUM.
import { existsSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { delimiter, join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { installCached } from '../tools/installing.ts';
import { testUnless } from '../tools/platform.ts';
import {
  type Browser,
  type ConsoleMessage,
  type Locator,
  loadAxeSource,
  loadChromium,
  type Page,
  type Request,
} from './packages.ts';

const NAMES = ['chromium', 'chromium-browser', 'google-chrome'];
const DISABLED_FEATURES = [
  // Each window would render the popups of its address bar, which takes more than a second of CPU time.
  ...['WebUIOmniboxPopup', 'WebUIOmniboxAimPopup'],
  // This list replaces Playwright's. These features would delay input, close profiles early, or use the network.
  ...[
    'PaintHolding',
    'AvoidUnnecessaryBeforeUnloadCheckSync',
    'DestroyProfileOnBrowserClose',
    'HttpsUpgrades',
  ],
  ...['MediaRouter', 'OptimizationHints', 'NetworkTimeServiceQuerying', 'PreconnectToSearch', 'AimEnabled'],
];
/** So that the browser looks for nothing on the internet. */
const ARGUMENTS = [
  '--disable-gpu',
  '--disable-quic',
  '--disable-background-networking',
  '--disable-component-update',
  `--disable-features=${DISABLED_FEATURES}`,
];
/** The server gives up on a read after a few seconds, which an overloaded machine can take. The page then repeats it. */
const SLOW_READ = /status of 503/;
const TIMEOUT_MS = 40_000;
/** With resultTypes, axe-core runs all rules, but does not describe each element that has passed. */
const AUDIT = `axe.run({ preload: false, resultTypes: ['violations'] })
  .then(({ violations }) => violations.map(({ id, nodes }) => id + ': ' + nodes[0].html))`;
const LOOKS = [
  { width: 360, colorScheme: 'dark' },
  { width: 1280, colorScheme: 'light' },
] as const;
const CLIPPED = `[...document.querySelectorAll('.table, th, td')]
  .filter((each) => each.scrollWidth > each.clientWidth + 1).map((each) => each.textContent.slice(0, 80))`;

const folders = (process.env.PATH ?? '').split(delimiter);
const executablePath =
  process.env.CHROMIUM ??
  folders.flatMap((folder) => NAMES.map((name) => join(folder, name))).find(existsSync);
const obstacle =
  executablePath === undefined
    ? 'there is no Chromium on PATH. Install it, or set CHROMIUM to its path.'
    : await installCached('browser');
const browser =
  obstacle === undefined ? await loadChromium().launch({ executablePath, args: ARGUMENTS }) : undefined;
test.after(() => browser?.close());

export const inBrowser = testUnless(obstacle);

/** Opens a page. An error in the browser's console fails the test, unless it matches `expected`. */
export async function withPage(
  url: string,
  use: (page: Page) => Promise<void>,
  expected?: RegExp,
): Promise<void> {
  const page = await (browser as Browser).newPage({ timezoneId: 'Asia/Kolkata' });
  const errors: string[] = [];
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on('pageerror', (error: Error) => errors.push(String(error)));
  page.on('console', (message: ConsoleMessage) => message.type() === 'error' && errors.push(message.text()));
  page.on(
    'request',
    (request: Request) => new URL(request.url()).hostname !== '127.0.0.1' && errors.push(request.url()),
  );
  try {
    await page.goto(url);
    await use(page);
    assert.equal(
      errors.filter((error) => !expected?.test(error) && !SLOW_READ.test(error)),
      [],
    );
  } finally {
    await page.close();
  }
}

export async function withServer(
  listener: RequestListener,
  use: (origin: string) => Promise<void>,
): Promise<void> {
  const server = createServer(listener);
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  try {
    await use(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

/** Presses the button of an action. If it asks first, this fills in the fields by their labels, and confirms. */
export async function act(
  within: Page | Locator,
  label: string,
  fields?: Record<string, string>,
): Promise<void> {
  await within.getByRole('button', { name: fields === undefined ? label : `${label}…`, exact: true }).click();
  if (fields === undefined) return;
  const dialog = within.getByRole('dialog');
  for (const [name, value] of Object.entries(fields)) await dialog.getByLabel(name).fill(value);
  await dialog.getByRole('button', { name: label, exact: true }).click();
  await within.locator('dialog').waitFor({ state: 'detached' });
}

/** Checks the view with axe-core, narrow and wide, dark and light. With SCREENSHOTS, it saves each into that folder. */
export async function checkLooks(page: Page, name: string): Promise<void> {
  if (await page.evaluate('typeof axe === "undefined"')) await page.evaluate(loadAxeSource());
  for (const { width, colorScheme } of LOOKS) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    const violations = await page.evaluate(AUDIT);
    assert.equal(violations, [], `${name} at ${width} pixels: ${violations}`);
    assert.ok(
      await page.evaluate(`document.documentElement.scrollWidth <= ${width}`),
      `${name} is wider than ${width}`,
    );
    assert.equal(await page.evaluate(CLIPPED), [], `${name} is clipped at ${width} pixels`);
    const { SCREENSHOTS } = process.env;
    if (SCREENSHOTS)
      await page.screenshot({ path: join(SCREENSHOTS, `${name}-${width}.png`), fullPage: true });
  }
}
