// One suite of behaviour for all places where a queue can keep its jobs. It uses only the public API, and checks the
// table in src/docs/queue/backends.md.
import * as assert from 'uvu/assert';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { withTimeout } from '../../../src/engine/platform/timers.ts';
import { readPage, tableOf } from '../../tools/examples.ts';
import { isQuick } from '../../tools/quick.ts';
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
/** What `--name` has chosen. The test of the table needs all checks. */
const WANTED = (process.env.TIDEMARK_TEST_NAME ?? '').toLowerCase();

const FEATURES = { ...sending, ...processing, ...observing, ...managing, ...limits, ...schedules, ...steps };

export const CHECKS = Object.entries(FEATURES).flatMap(([feature, checks]) =>
  Object.entries(checks).map(([name, check]) => ({ feature, name, check })),
);

/** Adds a test for each check, and one for the table. The first of them to run calls `start`, and runs all checks. */
export function testSuite(
  test: (name: string, run: () => Promise<void>) => void,
  start: () => Promise<Place>,
): void {
  const chosen = CHECKS.filter(
    ({ name, check }) => (!isQuick || check.tag !== 'slow') && name.toLowerCase().includes(WANTED),
  );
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
  // The table needs the findings of all checks, including the slow ones.
  if (WANTED === '' && !isQuick)
    test('the table of the guide has a row for each feature, which says what its checks have shown', async () => {
      finished ??= runAll();
      const column = PLACES.indexOf((await finished).name) + 1;
      const shown = Object.entries(FEATURES).map(([feature, checks]) => {
        const cells = Object.keys(checks).map((name) => (findings.get(name) as { value?: Cell })?.value);
        return [feature, (['refused', 'differs', 'yes'] as const).find((cell) => cells.includes(cell))];
      });
      const stated = tableOf(readPage('queue/backends.md'), 'feature').map((row) => [row[0], row[column]]);
      assert.equal(stated.sort(), shown.sort());
    });
}
