// The runner loads this module before each file that shares the cores with other files.
import { subscribe } from 'node:diagnostics_channel';

for (const channel of ['worker_threads', 'child_process'])
  subscribe(channel, () => {
    throw new Error(
      'This file starts a thread or a process. Add exactly this line before its imports: // real threads',
    );
  });
