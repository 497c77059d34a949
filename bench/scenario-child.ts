// One scenario in a process of its own, driven by its parent: node scenario-child.js NAME
import { PerformanceObserver } from 'node:perf_hooks';
import { setImmediate } from 'node:timers/promises';
import { Missing } from './scenario.ts';
import type { Reply, Task } from './scenario-process.ts';
import { scenarioNamed } from './scenarios.ts';

const [name] = process.argv.slice(2);
const scenario = scenarioNamed(name).make();

/** Garbage collections of this thread, which is the producer's. */
let collectionsMs = 0;
new PerformanceObserver((list) => {
  for (const { duration } of list.getEntries()) collectionsMs += duration;
}).observe({ entryTypes: ['gc'] });

let closed: Promise<void> | undefined;

function close(): Promise<void> {
  closed ??= scenario.close();
  return closed;
}

async function perform(task: Task): Promise<Partial<Reply>> {
  switch (task.do) {
    case 'start':
      await scenario.start();
      return {};
    case 'round': {
      if (task.runInMs > 0) await scenario.round(task.runInMs, task.recordsPerSecond);
      const collectedMs = collectionsMs;
      const before = process.cpuUsage();
      const round = await scenario.round(task.durationMs, task.recordsPerSecond);
      const { user, system } = process.cpuUsage(before);
      // The observer is called in a later event loop iteration.
      await setImmediate();
      const cpuMs = round.serverCpuMs ?? (user + system) / 1000;
      return { round: { ...round, cpuMs, gcMs: collectionsMs - collectedMs } };
    }
    case 'endWarmUp':
      scenario.endWarmUp?.();
      return {};
    case 'finish':
      return { isVerified: await scenario.verify(), details: scenario.details };
    case 'close':
      await close();
      process.disconnect();
      return {};
  }
}

process.on('message', async (task: Task) => {
  let reply: Reply;
  try {
    reply = await perform(task);
  } catch (error) {
    const { message, stack } = error as Error;
    reply = error instanceof Missing ? { missing: message } : { error: stack ?? String(error) };
  }
  if (process.connected) process.send?.(reply);
});
// Ctrl-C ends the parent, whose disconnect ends this process in order.
process.on('SIGINT', () => undefined);
process.on('disconnect', () => close().finally(() => process.exit()));
