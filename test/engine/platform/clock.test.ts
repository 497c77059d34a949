// Broker threads whose clocks differ from that of their parent, as on Bun and Deno.
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicDefaults } from '../../../src/engine/common/config.ts';
import { IDLE_TICK_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { processEnvironment } from '../../../src/engine/coordinator/process-environment.ts';
import { openDataDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { nowMs, systemClock } from '../../../src/engine/platform/clock.ts';
import { runProgram } from '../../interop/programs.ts';
import { backgroundErrorsDuring } from '../../tools/background-errors.ts';
import { assertRejected } from '../client/error-assertions.ts';

const HOUR_MS = 3_600_000;
/** Far more than a message takes on a busy machine, and far less than any of the differences below. */
const TOLERANCE_MS = 20_000;

/** Starts a broker in a thread that runs `preamble` first. */
async function startAfter(preamble: string): Promise<Coordinator> {
  const script = `${preamble}; await import('${new URL('../engine-thread.js', import.meta.url)}');`;
  return Coordinator.start({
    brokers: 1,
    durability: 'os',
    directory: await openDataDirectory(undefined, 'os', 1),
    config: topicDefaults('os'),
    sessionMs: 60_000,
    environment: processEnvironment(new URL(`data:text/javascript,${encodeURIComponent(script)}`)),
  });
}

const shiftClock = (seconds: number): string => `const { hrtime } = process;
  process.hrtime = () => hrtime().map((part, index) => (index === 0 ? part + ${seconds} : part))`;

const STEP_WALL_CLOCK = `const { now } = Date;
  Date.now = () => now() - ${HOUR_MS};
  Object.defineProperty(performance, 'timeOrigin', { value: performance.timeOrigin - ${HOUR_MS} })`;

for (const [difference, preamble] of [
  ['is behind', shiftClock(-3600)],
  ['is ahead', shiftClock(3600)],
  ['is behind after a step of the wall clock', `${shiftClock(-60)}; ${STEP_WALL_CLOCK}`],
])
  test(`a broker whose clock ${difference} sends heartbeats in the time of its parent`, async () => {
    const startedMs = nowMs();
    const coordinator = await startAfter(preamble);
    try {
      const { handle, heartbeat } = coordinator.brokers.get(1);
      // A broker sends its first heartbeat before it responds to anything.
      await handle.request({ type: 'measure' });
      const beatMs = heartbeat.lastBeatMs(nowMs()) as number;
      assert.ok(beatMs >= startedMs - TOLERANCE_MS, `${startedMs - beatMs} ms behind`);
      assert.ok(beatMs <= nowMs() + IDLE_TICK_INTERVAL_MS, `${beatMs - nowMs()} ms ahead`);
    } finally {
      await coordinator.close();
    }
  });

test('the start fails if the clock of a broker stands still', async () => {
  const started = startAfter('performance.now = () => 0').then((coordinator) => coordinator.close());
  await assertRejected(started, 'BROKER_FAILED', /clock/);
});

test('fake timers that were installed before the import do not fail the start', async () => {
  const program = `globalThis.performance = { now: () => 0 };
    process.hrtime = () => [0, 0];
    import(process.argv[1]).then(async ({ Cluster }) => (await Cluster.start({ brokers: 1 })).close());`;
  const entry = new URL('../../../package/index.js', import.meta.url).href;
  const { code, errors } = await runProgram(process.execPath, ['-e', program, entry], 50_000);
  assert.is(code, 0, errors);
});

test('a timer that throws or rejects causes a warning, and an interval goes on', async () => {
  const errors = await backgroundErrorsDuring(async () => {
    let calls = 0;
    const stop = systemClock.every(1, () => {
      if (++calls === 1) throw new Error('thrown');
      stop();
      return Promise.reject(new Error('rejected'));
    });
    while (calls < 2) await systemClock.yieldToEventLoop();
  });
  assert.equal(errors, ['thrown', 'rejected']);
});

test.run();
