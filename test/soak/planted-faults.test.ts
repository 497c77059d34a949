// only in soak: planted faults name compiled text, so any move or rename can break them
// real threads
// time limit: 300 s
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { plantedFaults as queueFaults } from '../chaos/queue/planted-faults.ts';
import { plantedFaults as bullmqFaults } from '../interop/differential/planted-faults.ts';
import { brokerFaults } from '../interop/verifiable-faults.ts';
import { Dice } from '../sim/dice.ts';
import { FAULTS, simulateWith } from '../sim/fault-run.ts';
import type { PlantedFault } from '../sim/planted-faults.ts';
import { withFault, withPlanted } from '../sim/planted-tree.ts';
import { sourcesIn } from './sources.ts';

const BUILT = fileURLToPath(new URL('../../', import.meta.url));

test('every fault can be planted', () => {
  const errors: string[] = [];
  for (const fault of [...Object.values(FAULTS).flat(), ...queueFaults, ...bullmqFaults, ...brokerFaults]) {
    try {
      withFault(readFileSync(join(BUILT, 'src', `${fault.module}.js`), 'utf8'), fault);
    } catch (error) {
      errors.push((error as Error).message);
    }
  }
  assert.equal(errors, []);
});

test('an unknown fault is reported as such, and not as one that was not found', async () => {
  const outcome = await simulateWith('no such fault', []).catch((error: Error) => error);
  assert.instance(outcome, Error);
  assert.match((outcome as Error).message, "'no such fault'");
});

for (const fault of [
  'a batch that the ring overwrote meanwhile is kept',
  'a follower truncates its log to the HWM instead of by epoch',
])
  test(`a seed gives the same run in every process, with the fault: ${fault}`, async () => {
    // This seed restarts brokers, which then load modules that are rarely needed.
    const args = ['--only', 'cluster', '--seed', '3'];
    const [one, other] = [await simulateWith(fault, args), await simulateWith(fault, args)];
    assert.match(one.output, /> start \d: done$/m);
    assert.ok(other.output === one.output);
  });

test('the replay of a simulation names the one seed that failed', async () => {
  const [source] = sourcesIn(join(BUILT, '..')).filter(({ name }) => name === 'sim quorum');
  const job = source.jobOf(new Dice(1));
  const { code, output } = await simulateWith('a majority is one too few', [...job.args, '--jobs', '1']);
  assert.is(code, 1);
  const seed = /seed (\d+) violates an invariant$/m.exec(output)?.[1];
  assert.is(job.replayOf?.(output), `npm run sim -- --only quorum --seed ${seed}`);
});

const slowFollowers: PlantedFault = {
  name: 'followers check each batch again and again',
  module: '../package/broker-thread.cjs',
  find: '&&kernels.crc32c(at+CRC_FROM,',
  replace:
    '&&Array.from({length:40},()=>kernels.crc32c(at+CRC_FROM,length-CRC_FROM)).length>0&&kernels.crc32c(at+CRC_FROM,',
};

function assertGuard(built: string, exitCode: number, ...args: string[]): void {
  const command = [join(built, 'bench/main.js'), '--quick', '--guard', ...args];
  const { status, stdout, stderr } = spawnSync(process.execPath, command, { encoding: 'utf8' });
  assert.is(status, exitCode, stdout + stderr);
}

test("the benchmark's guard passes", () => assertGuard(BUILT, 0));

test("the benchmark's guard finds a planted slowdown", () =>
  withPlanted(slowFollowers, async (built) => assertGuard(built, 3, '--rounds', '5')));

test.run();
