// One scenario in a process of its own, driven by its parent: node scenario-child.js NAME

import { scenarioNamed } from '../workload/presets.ts';
import { DIRECTORY_VARIABLE, ownCpuMs, removeDirectory } from './machine.ts';
import { type MeasuredRound, serve, type Task } from './scenario-process.ts';

const scenario = scenarioNamed(process.argv[2]).make();

async function perform(task: Task): Promise<unknown> {
  if (task.do !== 'round') return scenario[task.do]?.();
  const { durationMs, runInMs, index, setting } = task;
  const runIn = runInMs > 0 ? await scenario.round(runInMs, index, setting) : undefined;
  const beforeMs = ownCpuMs();
  const round = await scenario.round(durationMs, index, setting);
  const processCpuMs = ownCpuMs() - beforeMs;
  await scenario.afterRound?.();
  return { ...round, failed: round.failed + (runIn?.failed ?? 0), processCpuMs } satisfies MeasuredRound;
}

serve(perform);
process.on('disconnect', () => scenario.close().finally(() => process.exit()));
// The parent removes the files too, unless it was killed.
process.on('exit', () => removeDirectory(process.env[DIRECTORY_VARIABLE] as string));
