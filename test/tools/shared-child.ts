// Runs test files one after another in this process, so that they share loaded modules and optimized code. A file is
// over when a process of its own would have ended: when nothing keeps the event loop alive.
import { pathToFileURL } from 'node:url';
import { resetSamples } from './quick.ts';
import { reseed } from './seed.ts';

/** uvu runs everything in its queue, and never empties it. */
const { UVU_QUEUE } = Object.assign(globalThis, { UVU_QUEUE: [] as unknown[] });

process.on('message', async ({ script, endMark }: { script?: string; endMark: string }) => {
  process.channel?.unref();
  if (script === undefined) return;
  process.once('beforeExit', () => {
    if (process.exitCode) return;
    process.channel?.ref();
    process.stdout.write(endMark);
  });
  UVU_QUEUE.splice(0, UVU_QUEUE.length, [null]);
  process.argv[1] = script;
  reseed();
  resetSamples();
  await import(pathToFileURL(script).href);
});
