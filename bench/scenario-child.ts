// One scenario in a process of its own, driven by its parent. The argument holds its name and workload as JSON.

import { DIRECTORY_VARIABLE, ownCpuMs, removeDirectory } from './common/machine.ts';
import type { MeasuredRound } from './common/round.ts';
import { LogScenario } from './measure/log-scenario.ts';
import { STOP, serve, type Task } from './measure/scenario-process.ts';
import { PRESETS } from './presets.ts';
import { stopLoads } from './workload/load.ts';

const { name, workload } = JSON.parse(process.argv[2]);
const scenario = PRESETS[name]?.make?.() ?? LogScenario.of(workload);

async function perform(task: Task): Promise<unknown> {
  if (task.do === 'start') return scenario.start();
  if (task.do === 'check') return scenario.check?.(task.isLast);
  const { durationMs, runInMs, index, setting } = task;
  if (index !== undefined) await scenario.prepare?.();
  const runIn = runInMs > 0 ? await scenario.round(runInMs, false, setting) : undefined;
  const beforeMs = ownCpuMs();
  const round = await scenario.round(durationMs, index !== undefined, setting);
  const failures = { failed: round.failed + (runIn?.failed ?? 0), failure: runIn?.failure ?? round.failure };
  return { ...round, ...failures, setting, processCpuMs: ownCpuMs() - beforeMs } satisfies MeasuredRound;
}

serve(perform, () => scenario.close());
process.on('message', (message) => message === STOP && stopLoads());
// The parent removes the files too, unless it was killed.
process.on('exit', () => removeDirectory(process.env[DIRECTORY_VARIABLE] as string));
