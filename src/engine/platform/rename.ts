// Renames that also work on Windows, which cannot replace an open file, or move a directory that contains an open file.
// Other processes, such as virus scanners, open files briefly, so these functions retry for a while.
import { renameSync } from 'node:fs';
import { Sleeper } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { systemClock } from './clock.ts';
import { callFs } from './io-threads.ts';

/** The pauses between attempts, about two seconds in total. */
const PAUSES_MS = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000];

/** Whether files must be closed before they are replaced or removed, or their directory is renamed. */
export function mustCloseFirst(): boolean {
  return process.platform === 'win32';
}

/** Returns how long to wait before the next attempt. Throws the error if the rename should not be retried. */
function pauseAfter(error: unknown, attempt: number): number {
  const { code = '' } = error as NodeJS.ErrnoException;
  const mayBeOpen = mustCloseFirst() && ['EPERM', 'EACCES', 'EBUSY'].includes(code);
  if (!mayBeOpen || attempt === PAUSES_MS.length) throw error;
  return PAUSES_MS[attempt];
}

export async function rename(
  from: string,
  to: string,
  renameOnce = (source: string, target: string): Promise<void> => callFs('rename', source, target),
): Promise<void> {
  for (let attempt = 0; ; attempt++) {
    try {
      return await renameOnce(from, to);
    } catch (error) {
      const pauseMs = pauseAfter(error, attempt);
      await new Promise<void>((wake) => systemClock.scheduleKeepAlive(pauseMs, wake));
    }
  }
}

/** The synchronous version of rename(). It blocks the thread between attempts. */
export function renameNow(from: string, to: string): void {
  for (let attempt = 0; ; attempt++) {
    try {
      renameSync(from, to);
      return;
    } catch (error) {
      const pauseMs = pauseAfter(error, attempt);
      new Sleeper(new Int32Array(new SharedArrayBuffer(4)), 0).sleepSync(() => false, pauseMs);
    }
  }
}
