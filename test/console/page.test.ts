// time limit: 120 s
// only in test:all: it drives a browser
// The web console in a headless browser: Chromium, from PATH or named by the variable CHROMIUM.
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';

const NAMES = ['chromium', 'chromium-browser', 'google-chrome'];
/** So that the browser looks for nothing on the internet. */
const ARGUMENTS = [
  '--disable-gpu',
  '--disable-quic',
  '--disable-background-networking',
  '--disable-component-update',
];

function findBrowser(): string | undefined {
  const folders = (process.env.PATH ?? '').split(delimiter);
  const paths = folders.flatMap((folder) => NAMES.map((name) => join(folder, name)));
  return process.env.CHROMIUM ?? paths.find(existsSync);
}

const executablePath = findBrowser();
if (executablePath === undefined)
  console.log(
    'skipped: the web console: there is no Chromium on PATH. Install it, or set CHROMIUM to its path.',
  );
const browser =
  executablePath === undefined ? undefined : await chromium.launch({ executablePath, args: ARGUMENTS });
const inBrowser = browser === undefined ? test.skip : test;
test.after(() => browser?.close());

async function newPage(): Promise<Page> {
  const page = await (browser as Browser).newPage();
  page.setDefaultTimeout(20_000);
  return page;
}

/** Opens the page of a new cluster. Whatever the browser reports as an error fails the test. */
async function withPage(use: (page: Page, cluster: Cluster) => Promise<void>): Promise<void> {
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory', http: { port: 0 } });
  const page = await newPage();
  const errors: string[] = [];
  page.on('pageerror', (error) => errors.push(String(error)));
  page.on('console', (message) => {
    if (message.type() === 'error') errors.push(message.text());
  });
  try {
    await page.goto(cluster.httpAddress ?? '');
    await use(page, cluster);
    assert.equal(errors, []);
  } finally {
    await page.close();
    await cluster.close();
  }
}

const shown = (page: Page, text: string | RegExp): Promise<void> => page.getByText(text).first().waitFor();

inBrowser('a first start shows what to do next, and a new topic appears by itself', () =>
  withPage(async (page, cluster) => {
    await shown(page, 'No topics yet');
    await shown(page, "producer.send('orders'");
    await cluster.admin.createTopic('orders', { partitions: 3 });
    await shown(page, 'All 3 partitions are in sync.');
    assert.not(await page.locator('#first-steps').isVisible());
  }),
);

inBrowser('with the keyboard a broker is killed and started, and the focus stays', () =>
  withPage(async (page, cluster) => {
    await cluster.admin.createTopic('orders', { partitions: 3 });
    await shown(page, 'All 3 partitions are in sync.');
    await page.getByRole('group', { name: 'Broker 2' }).getByRole('button', { name: 'Kill' }).focus();
    await page.keyboard.press('Enter');
    await shown(page, 'You killed broker 2');
    await shown(page, /^Broker [13] leads orders-1$/);
    await shown(page, '3 partitions lack a replica.');
    assert.is(await page.evaluate('document.activeElement.textContent'), 'Start');
    await page.waitForTimeout(600);
    await page.keyboard.press('Enter');
    await shown(page, 'All 3 partitions are in sync.');
    assert.is(await page.evaluate('document.activeElement.textContent'), 'Kill');
  }),
);

inBrowser('what users have written is shown as text, whatever it contains', () =>
  withPage(async (page, cluster) => {
    const markup = '<img src=x onerror="document.title=1"><script>document.title=2</script>';
    await cluster.producer().send('orders', { key: markup, value: markup, headers: { [markup]: markup } });
    const consumer = cluster.consumer({ group: markup, topics: 'orders' });
    for await (const _ of consumer) consumer.close();
    await page.getByRole('button', { name: 'orders' }).click();
    await page.locator('.records summary').click();
    assert.is(await page.locator('.records dd pre').last().textContent(), markup);
    await page.locator('#groups').getByRole('button', { name: markup }).click();
    assert.is(await page.title(), 'Tidemark');
    assert.is(await page.locator('img').count(), 0);
  }),
);

inBrowser('on a phone nothing is wider than the screen', () =>
  withPage(async (page, cluster) => {
    await page.setViewportSize({ width: 360, height: 740 });
    const name = 'clicks-of-all-visitors-by-page-and-country'.repeat(3);
    await cluster.admin.createTopic(name, { partitions: 60 });
    await cluster.producer().send(name, { key: name, value: name });
    await cluster.queue(`${name}-jobs`).ready();
    const consumer = cluster.consumer({ group: name, topics: name });
    for await (const _ of consumer) consumer.close();
    await page.getByRole('button', { name, exact: true }).first().click();
    await page.locator('.records summary').click();
    await page.locator('#groups').getByRole('button', { name }).waitFor();
    assert.is(await page.evaluate('document.documentElement.scrollWidth'), 360);
  }),
);

inBrowser('a failed job is looked at and retried', () =>
  withPage(async (page, cluster) => {
    const queue = cluster.queue('emails', { attempts: 1 });
    await queue.send({ to: 'ada' });
    const worker = queue.process(() => {
      throw new Error('no such address');
    });
    await page.locator('#queues').getByRole('button', { name: 'emails' }).click();
    await shown(page, 'no such address');
    await worker.close();
    await page.getByRole('button', { name: 'Retry', exact: true }).click();
    await shown(page, 'No job has failed for good.');
    assert.is((await queue.stats()).waiting, 1);
  }),
);

inBrowser('an address that names no topic shows the page all the same', () =>
  withPage(async (page, cluster) => {
    await page.goto(`${cluster.httpAddress}/metrics`);
    await page.goto(`${cluster.httpAddress}/#topic=%`);
    await shown(page, 'Ready for the first topic.');
  }),
);

inBrowser('a topic that is opened while the page waits for a response offers its own partitions only', () =>
  withPage(async (page, cluster) => {
    await cluster.admin.createTopic('wide', { partitions: 5 });
    await cluster.admin.createTopic('narrow', { partitions: 2 });
    await page.getByRole('button', { name: 'wide' }).click();
    const options = page.getByLabel('Partition', { exact: true }).locator('option');
    await options.nth(5).waitFor({ state: 'attached' });
    let release = (): void => undefined;
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    await page.route('**/api/state*', async (route) => {
      const response = await route.fetch();
      await released;
      await route.fulfill({ response });
    });
    await page.waitForRequest('**/api/state*');
    await page.getByRole('button', { name: 'narrow' }).click();
    release();
    await page.waitForResponse(/topic=narrow/);
    await page.locator('#topics .open .leaders').first().waitFor();
    await page.waitForTimeout(100);
    assert.is(await options.count(), 3);
  }),
);

inBrowser('a page that stays open over a restart shows the new cluster', async () => {
  const first = await Cluster.start({ durability: 'memory', http: { port: 0 } });
  const port = Number(new URL(first.httpAddress ?? '').port);
  const page = await newPage();
  await first.admin.createTopic('before');
  await page.goto(first.httpAddress ?? '');
  await shown(page, 'before');
  await first.close();
  await shown(page, 'The cluster does not respond.');
  const second = await Cluster.start({ durability: 'memory', http: { port } });
  await second.admin.createTopic('after');
  await shown(page, 'after');
  assert.is(await page.getByRole('button', { name: 'before' }).count(), 0);
  assert.is(await page.locator('#connection').textContent(), '');
  await page.close();
  await second.close();
});

test.run();
