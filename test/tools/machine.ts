// What the tests need of a machine, and how many of them it can run at a time.
import { accessSync, constants, existsSync, readFileSync, statfsSync } from 'node:fs';
import { availableParallelism, tmpdir, totalmem } from 'node:os';

export interface Machine {
  readonly cores: number;
  readonly memoryBytes: number;
  /** The limit on open files. It is Infinity where it is unknown, because only Linux reports it. */
  readonly descriptors: number;
  readonly temporaryDirectory: string;
  /** The free space in the temporary directory. Undefined if that is missing or read-only. */
  readonly freeBytes: number | undefined;
}

/** A file with real threads has three brokers and a client. */
export const CORES_PER_THREAD_JOB = 4;
/** A test process takes about 340 MB, so this leaves half of the memory to other programs. */
const BYTES_PER_JOB = 700 * 2 ** 20;
const MAX_JOBS = 16;

/** The longer tests open hundreds of logs and connections, and a broker may use only a part of the limit. */
const MIN_DESCRIPTORS = 8_192;
/** With less than 1 GiB left, a cluster reports a problem, and `tidemark status` fails. */
const MIN_FREE_GIB = 2;

export function thisMachine(): Machine {
  const limits = existsSync('/proc/self/limits') ? readFileSync('/proc/self/limits', 'utf8') : '';
  return {
    cores: availableParallelism(),
    // A container may have all cores of its machine, but little of its memory.
    memoryBytes: Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY),
    descriptors: Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? Number.POSITIVE_INFINITY),
    temporaryDirectory: tmpdir(),
    freeBytes: freeBytesIn(tmpdir()),
  };
}

function freeBytesIn(directory: string): number | undefined {
  try {
    accessSync(directory, constants.W_OK);
    const { bavail, bsize } = statfsSync(directory);
    return bavail * bsize;
  } catch {
    return undefined;
  }
}

/** How many files run at a time, of those without threads and of those with them. */
export function defaultJobs({ cores, memoryBytes }: Machine): { jobs: number; threadJobs: number } {
  const fitting = (count: number): number =>
    Math.floor(Math.min(count, memoryBytes / BYTES_PER_JOB, MAX_JOBS)) || 1;
  return { jobs: fitting(cores), threadJobs: fitting(cores / CORES_PER_THREAD_JOB) };
}

/** If the machine lacks something for `npm run test:all`, returns one line that says what to do. */
export function lackOf({ descriptors, temporaryDirectory, freeBytes }: Machine): string | undefined {
  if (freeBytes === undefined)
    return `The tests cannot write to ${temporaryDirectory}. Set TMPDIR to a writable directory.`;
  if (descriptors < MIN_DESCRIPTORS)
    return `The tests need ${MIN_DESCRIPTORS} open files, but the limit is ${descriptors}. Raise the hard limit: nofile in /etc/security/limits.conf, or Docker's --ulimit nofile.`;
  if (freeBytes < MIN_FREE_GIB * 2 ** 30)
    return `The tests need ${MIN_FREE_GIB} GiB in ${temporaryDirectory}. Free some space, or set TMPDIR to another directory.`;
  if (!/^[!-~]+$/.test(temporaryDirectory))
    return `The tests need a temporary directory whose path is ASCII without spaces, unlike ${temporaryDirectory}. Set TMPDIR, or TEMP on Windows.`;
  return undefined;
}
