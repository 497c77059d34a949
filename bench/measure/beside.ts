// The other work of --beside. It has a process of its own and connects over TCP, so it takes no time from the measured
// client's thread.
import { freeBytes } from '../common/machine.ts';
import type { OtherWork } from '../common/round.ts';
import { backlogOf, replicasOf, type Workload } from '../workload/settings.ts';
import { startChild } from './scenario-process.ts';

export interface BesideOptions {
  readonly workload: Workload;
  readonly addresses: readonly string[];
  readonly dataDir: string;
  /** The brokers of each partition of the other topic. */
  readonly assignments: readonly number[][];
}

/** A call of a function in beside-child.ts. */
export type BesideCall = readonly [name: 'prepare' | 'run' | 'clear', durationMs?: number];

/** Says so if the disk is too small. The factor leaves space for the measured topics, and for files that await removal. */
export function missingSpaceOf(workload: Workload, availableBytes = freeBytes()): string | undefined {
  const gib = (2 * replicasOf(workload) * backlogOf(workload).bytes) / 2 ** 30;
  if (gib * 2 ** 30 <= availableBytes) return undefined;
  return `--beside needs ${gib.toFixed(1)} GiB of free space: choose another --dir`;
}

/** The bytes that this process has read from a device. Linux counts them in blocks of 512 bytes. */
const deviceBytes = (): number => 512 * process.resourceUsage().fsRead;
/** A read is cold if this share came from the device. The brokers keep their newest records in memory. */
const COLD_SHARE = 0.8;

/** Starts the process for the other work. Call it in the brokers' process, whose reads it counts. */
export function startBeside(options: BesideOptions) {
  const { call, close } = startChild<BesideCall>('./beside-child.js', 'the other work', options);
  const run = async (durationMs: number): Promise<OtherWork> => {
    const before = deviceBytes();
    const done = await call<OtherWork>('run', durationMs);
    const read = deviceBytes() - before > COLD_SHARE * done.bytes ? 'cold' : 'warm';
    return ['replay', 'move'].includes(`${options.workload.beside}`) ? { ...done, read } : done;
  };
  return { prepare: () => call('prepare'), run, clear: () => call('clear'), close };
}
