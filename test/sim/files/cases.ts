// Lists the cases: each fault in each file that is on the disks of a base state.
import { crc32c } from '../../../native-free/crc32c/index.ts';
import { METADATA_TOPIC } from '../../../src/engine/core/metadata/topic-name.ts';
import { nameOf } from '../../../src/engine/log/files/file-names.ts';
import { SEED } from '../../tools/seed.ts';
import { Dice } from '../dice.ts';
import type { BaseState } from './base-state.ts';
import {
  corruptionsOf,
  DEAD_DISK,
  EMPTY_DISK,
  type Fault,
  MISSING,
  NO_FAULT,
  olderVersionsOf,
} from './faults.ts';

/** The disk with the data directory's own files. The others have the ids of their brokers. */
const DATA_DIRECTORY_DISK = 0;

/** A file, a directory or a whole disk. */
interface Target {
  /** Unique, and free of ids that change with the code. */
  readonly name: string;
  readonly base: BaseState;
  readonly disk: number;
  /** '' for the whole disk. */
  readonly path: string;
  /** The name of the file without its numbers, such as 'N.log' or 'metadata N.log', or 'directory' or 'disk'. */
  readonly fileKind: string;
  /** The topic whose log the target belongs to, if any. */
  readonly topic: string | undefined;
}

export interface Case extends Target {
  readonly fault: Fault;
}

export function casesOf(base: BaseState): Case[] {
  const cases = [controlOf(base)];
  const add = (target: Target, faults: readonly Fault[]): void => {
    if (!isOnSecondFollower(target)) cases.push(...faults.map((fault) => caseOf(target, fault)));
  };
  for (const [disk, files] of base.atStop.files) {
    // Without the data directory's own disk, there is no place for the lock, and so no start.
    add(
      targetOf(base, disk, '', 'disk'),
      disk === DATA_DIRECTORY_DISK ? [EMPTY_DISK] : [EMPTY_DISK, DEAD_DISK],
    );
    for (const name of base.disks.get(disk)?.list('') ?? [])
      if (name.endsWith('/')) add(targetOf(base, disk, name.slice(0, -1), 'directory'), [MISSING]);
    const history = base.history.map((earlier) => earlier.get(disk) ?? new Map());
    for (const [path, bytes] of files) {
      const target = targetOf(base, disk, path, nameOf(path).replace(/\d+/g, 'N'));
      // Each file has its own dice, so that a case keeps its name when other files change.
      const dice = new Dice(SEED ^ crc32c(Buffer.from(target.name)));
      add(target, [MISSING, ...corruptionsOf(path, bytes, dice), ...olderVersionsOf(path, bytes, history)]);
    }
  }
  return cases;
}

/** The case without a fault. */
export function controlOf(base: BaseState): Case {
  return caseOf(targetOf(base, 1, '', 'disk'), NO_FAULT);
}

function caseOf(target: Target, fault: Fault): Case {
  return { ...target, fault, name: `${target.name} ${fault.kind}(${fault.variant ?? ''})` };
}

function targetOf(base: BaseState, disk: number, path: string, kind: string): Target {
  const { partitions } = base.atStop;
  const topic = [METADATA_TOPIC, ...partitions.keys()].find((name) => path.startsWith(`${name}-0`));
  const leader = partitions.get(topic ?? '')?.leader;
  const role = disk === leader ? 'leader' : 'follower';
  const place = leader === undefined ? `disk-${disk}` : role;
  const shortPath = topic === undefined ? path : path.replace(/^[^/]+/, topic).replace(/\b0+(?=\d)/g, '');
  const name = `${base.brokers}-broker ${base.stop} ${place}/${shortPath}`;
  return { name, base, disk, path, topic, fileKind: topic === METADATA_TOPIC ? `metadata ${kind}` : kind };
}

/** The two followers of a partition have the same files, so one of them is enough. */
function isOnSecondFollower({ base, topic = '', disk }: Target): boolean {
  const partition = base.atStop.partitions.get(topic);
  return partition?.replicas.filter((id) => id !== partition.leader)[1] === disk;
}

/** Chooses `count` cases, one of each group in turn, so that rare groups are not left out. */
export function sampleCases(cases: readonly Case[], count: number, groupOf: (each: Case) => string): Case[] {
  const dice = new Dice(SEED);
  const shuffled = cases
    .map((each) => ({ each, order: dice.fraction() }))
    .sort((one, other) => one.order - other.order);
  const sizes = new Map<string, number>();
  const ranked = shuffled.map(({ each }) => {
    const rank = sizes.get(groupOf(each)) ?? 0;
    sizes.set(groupOf(each), rank + 1);
    return { each, rank };
  });
  return ranked
    .sort((one, other) => one.rank - other.rank)
    .slice(0, count)
    .map(({ each }) => each);
}

export function isInPartition({ topic }: Case): boolean {
  return topic !== undefined && topic !== METADATA_TOPIC;
}

export function replayCommand({ name, base }: Case): string {
  const option = base.workloads.length > 1 ? ' --together' : '';
  return `TIDEMARK_SEED=${SEED} node dist/test/sim/files/main.js '${name}'${option}`;
}
