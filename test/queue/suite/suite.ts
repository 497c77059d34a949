// One suite of behaviour for all places where a queue can keep its jobs. It uses only the public API, and checks the
// table in src/docs/queue/backends.md.
import * as assert from 'uvu/assert';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { withTimeout } from '../../../src/engine/platform/timers.ts';
import { readPage, tableOf } from '../../tools/examples.ts';
import { limits } from './limits.ts';
import { managing } from './managing.ts';
import { observing } from './observing.ts';
import { processing } from './processing.ts';
import { schedules } from './schedules.ts';
import { sending } from './sending.ts';
import { steps } from './steps.ts';
import { type Cell, PLACES, type Place, runCheck } from './trial.ts';

const SIDE_BY_SIDE = 8;
const CHECK_LIMIT_MS = 60_000;
/** What `--name` has chosen. */
const WANTED = (process.env.TIDEMARK_TEST_NAME ?? '').toLowerCase();

const FEATURES = { ...sending, ...processing, ...observing, ...managing, ...limits, ...schedules, ...steps };

export const CHECKS = Object.entries(FEATURES).flatMap(([feature, checks]) =>
  Object.entries(checks).map(([name, check]) => ({ feature, name, check })),
);

/** The table must have a row for each feature, which says what its checks have shown in this place. */
export function assertTable(place: Place['name'], cellOf: (check: string) => Cell | undefined): void {
  const column = PLACES.indexOf(place) + 1;
  const shown = Object.entries(FEATURES).map(([feature, checks]) => {
    const cells = Object.keys(checks).map(cellOf);
    return [feature, (['refused', 'differs', 'yes'] as const).find((cell) => cells.includes(cell))];
  });
  const stated = tableOf(readPage('queue/backends.md'), 'feature').map((row) => [row[0], row[column]]);
  assert.equal(stated.sort(), shown.sort());
}

/**
 * Adds a test in real time for each check, and with all checks one for the table. The first of them to run calls
 * `start`, and runs the checks.
 */
export function testSuite(
  test: (name: string, run: () => Promise<void>) => void,
  start: () => Promise<Place>,
  checks = CHECKS,
): void {
  const chosen = checks.filter(({ name }) => name.toLowerCase().includes(WANTED));
  const findings = new Map<string, PromiseSettledResult<Cell>>();
  const work = async (place: Place, waiting: typeof CHECKS): Promise<void> => {
    for (let next = waiting.shift(); next !== undefined; next = waiting.shift()) {
      const run = runCheck(next.check, place, `q${chosen.indexOf(next)}`);
      const bounded = withTimeout(systemClock, run, CHECK_LIMIT_MS, () => new Error('The check hangs.'));
      findings.set(next.name, (await Promise.allSettled([bounded]))[0]);
    }
  };
  const runAll = async (): Promise<Place> => {
    const place = await start();
    const shared = chosen.filter(({ check }) => check.tag !== 'alone');
    const alone = chosen.filter(({ check }) => check.tag === 'alone');
    await Promise.all(Array.from({ length: SIDE_BY_SIDE }, () => work(place, shared)));
    await work(place, alone);
    return place;
  };
  let finished: Promise<Place> | undefined;
  for (const { name } of chosen)
    test(name, async () => {
      finished ??= runAll();
      await finished;
      const finding = findings.get(name);
      if (finding?.status !== 'fulfilled') throw finding?.reason;
    });
  if (chosen.length === CHECKS.length)
    test('the table of the guide says what the checks of each feature have shown', async () => {
      finished ??= runAll();
      assertTable((await finished).name, (name) => (findings.get(name) as { value?: Cell })?.value);
    });
}
