// Writes to stdout and stderr, whose reader may be slow, or may never read.
import { write, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { Terminal } from './command-line.ts';

const STDOUT = 1;
const STDERR = 2;
/**
 * While more than this many bytes are queued for stderr, further lines are dropped. Otherwise the log of a long-running
 * command would fill the memory if nobody read it.
 */
const MAX_UNREAD_LOG_BYTES = 16 << 20;
/** The longest delay between attempts to write to a full pipe. The delay doubles until it reaches this value. */
const MAX_RETRY_MS = 50;

type Streams = Pick<Terminal, 'out' | 'err' | 'drained'>;

/** Returns streams that block until the text is written. The `log` commands print too much to queue it in memory. */
export function blockingStreams(): Streams {
  const writeAll = (fd: number, text: string | Buffer): void => {
    const bytes = Buffer.from(text);
    for (let at = 0; at < bytes.length; ) {
      try {
        at += writeSync(fd, bytes, at);
      } catch (error) {
        throwUnlessPipeIsFull(error);
      }
    }
  };
  return { out: (text) => writeAll(STDOUT, text), err: (text) => writeAll(STDERR, text) };
}

/**
 * Returns streams that queue the text and write it in the background. A command may be the host of a data directory,
 * and must then keep its main thread free to serve other processes. process.stdout would block on a terminal, and on
 * Windows also on a pipe.
 *
 * If a write to stdout fails, later calls of `out` and `drained` throw its error.
 */
export function queuedStreams(): Streams {
  const writeSome = promisify(write);
  const unreadBytes = { [STDOUT]: 0, [STDERR]: 0 };
  const failures = new Map<number, unknown>();
  let written = Promise.resolve();
  const writeAll = async (fd: number, bytes: Buffer): Promise<void> => {
    for (let at = 0, retries = 0; at < bytes.length && !failures.has(fd); ) {
      try {
        at += (await writeSome(fd, bytes, at)).bytesWritten;
        retries = 0;
      } catch (error) {
        throwUnlessPipeIsFull(error);
        if (retries++ > 0) await sleep(Math.min(2 ** (retries - 2), MAX_RETRY_MS));
      }
    }
  };
  const enqueue = (fd: typeof STDOUT | typeof STDERR, text: string | Buffer): void => {
    if (fd === STDOUT && failures.has(fd)) throw failures.get(fd);
    if (text.length === 0 || (fd === STDERR && unreadBytes[fd] > MAX_UNREAD_LOG_BYTES)) return;
    const bytes = Buffer.from(text);
    unreadBytes[fd] += bytes.length;
    written = written.then(async () => {
      await writeAll(fd, bytes).catch((error) => failures.set(fd, error));
      unreadBytes[fd] -= bytes.length;
    });
  };
  return {
    out: (text) => enqueue(STDOUT, text),
    err: (text) => enqueue(STDERR, text),
    drained: async () => {
      await written;
      if (failures.has(STDOUT)) throw failures.get(STDOUT);
    },
  };
}

function throwUnlessPipeIsFull(error: unknown): void {
  if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') throw error;
}
