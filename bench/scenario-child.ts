// One scenario in a process of its own, driven by its parent: node scenario-child.js NAME
import { DIRECTORY_VARIABLE, removeDirectory } from './machine.ts';
import { Missing } from './scenario.ts';
import type { MeasuredRound, Reply, Task } from './scenario-process.ts';
import { scenarioNamed } from './scenarios.ts';

const scenario = scenarioNamed(process.argv[2]).make();

async function perform(task: Task): Promise<unknown> {
  if (task.do !== 'round') return scenario[task.do]();
  if (task.runInMs > 0) await scenario.round(task.runInMs, task.index);
  const before = process.cpuUsage();
  const round = await scenario.round(task.durationMs, task.index);
  const { user, system } = process.cpuUsage(before);
  const usage = { cpuMs: (user + system) / 1000, memoryMiB: process.memoryUsage.rss() / 2 ** 20 };
  await scenario.afterRound?.();
  return { usage, ...round } satisfies MeasuredRound;
}

process.on('message', async (task: Task) => {
  let reply: Reply;
  try {
    reply = { value: await perform(task) };
  } catch (error) {
    const { message, stack } = error as Error;
    reply = error instanceof Missing ? { missing: message } : { error: stack ?? String(error) };
  }
  if (process.connected) process.send?.(reply, undefined, undefined, () => undefined);
});
// Ctrl-C ends the parent, whose disconnect ends this process in order.
process.on('SIGINT', () => undefined);
process.on('disconnect', () => scenario.close().finally(() => process.exit()));
// The parent removes the files too, unless it was killed.
process.on('exit', () => removeDirectory(process.env[DIRECTORY_VARIABLE] as string));
