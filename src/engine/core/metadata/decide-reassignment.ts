import { requireInteger, show, TidemarkError } from '../../common/errors.ts';
import type {
  AnswerTo,
  DecisionContext,
  EndReassignments,
  Outcome,
  Reassign,
  ReassignTarget,
} from './commands.ts';
import { Electorate, type PartitionStanding } from './election.ts';
import { existingPartition, type MetadataImage, type MetadataPartition } from './image.ts';
import type { PartitionChangeRecord } from './records.ts';

export function reassign(
  image: MetadataImage,
  { targets, throttle }: Reassign,
  context: DecisionContext,
): Outcome<AnswerTo<Reassign>> {
  if (!Array.isArray(targets)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `A reassignment needs a list of partitions and their replicas; got ${show(targets)}.`,
    );
  }
  if (throttle !== undefined) requireInteger('the throttle of a reassignment', throttle, 1);
  const electorate = new Electorate(image, context);
  const records = new Map<number, PartitionChangeRecord | undefined>();
  for (const target of targets) {
    const partition = existingPartition(image, target?.topic, target?.partition);
    if (records.has(partition.id))
      refuse(partition, `it is listed twice; list it once, with its new replicas`);
    const settled = settledFirst(electorate, partition);
    const known = { ...partition, ...settled };
    const standing =
      target.replicas === null
        ? cancelled(electorate, known)
        : directed(image, electorate, known, target, throttle ?? null);
    records.set(partition.id, electorate.change(partition, { ...settled, ...standing }));
  }
  const present = [...records.values()].filter((record) => record !== undefined);
  return { records: present, answer: { partitions: present.map(({ id }) => id) } };
}

export function endReassignments(
  image: MetadataImage,
  _: EndReassignments,
  context: DecisionContext,
): Outcome<AnswerTo<EndReassignments>> {
  const electorate = new Electorate(image, context);
  const records = image
    .partitions()
    // Partitions whose leader has died are settled first, by the command that fences it.
    .filter((partition) => isMoving(partition) && !isUnled(electorate, partition))
    .flatMap((partition) => electorate.change(partition, {}) ?? [])
    .filter(({ adding, removing }) => adding !== undefined || removing !== undefined);
  return { records, answer: { ended: records.map(({ id }) => id) } };
}

/**
 * The death of a leader may not be committed yet: then another leader is elected before the replicas change.
 * A partition without a leader gets one only if that one has all acknowledged records.
 */
function settledFirst(electorate: Electorate, partition: MetadataPartition): PartitionStanding {
  if (!isUnled(electorate, partition)) return {};
  if (partition.leader !== -1) return electorate.settle(partition);
  const leader = electorate.elect(partition);
  return leader === -1 ? {} : electorate.under(leader, partition);
}

/** Whether the partition is being reassigned. */
export function isMoving({ adding, removing }: MetadataPartition): boolean {
  return adding.length > 0 || removing.length > 0;
}

function isUnled(electorate: Electorate, { leader }: MetadataPartition): boolean {
  return leader === -1 || !electorate.isUp(leader);
}

/**
 * Adds the new replicas to the partition. If those are all in sync already, the same change completes the
 * reassignment.
 */
function directed(
  image: MetadataImage,
  electorate: Electorate,
  partition: MetadataPartition,
  { replicas: wanted, missing = 0 }: ReassignTarget,
  throttle: number | null,
): PartitionStanding {
  checkReplicas(image, electorate, partition, wanted);
  const { replicas, isr, eligible, adding: before, leader } = partition;
  const original = replicas.filter((id) => !before.includes(id));
  // A replica that an earlier reassignment was adding is dropped at once, unless it may be the only one with
  // all records.
  const left = replicas.filter((id) => original.includes(id) || isr.includes(id) || eligible.includes(id));
  const merged = [...wanted, ...left.filter((id) => !wanted.includes(id))];
  const adding = merged.filter((id) => !original.includes(id));
  const removing = merged.filter((id) => !wanted.includes(id));
  return {
    replicas: merged,
    isr: merged.filter((id) => isr.includes(id)),
    leader,
    adding,
    removing,
    throttle: adding.length === 0 ? null : throttle,
    missing,
  };
}

/**
 * Restores the original replicas at once. Replicas that were being added are dropped even if they are in
 * sync, because others have the same records.
 */
function cancelled(electorate: Electorate, partition: MetadataPartition): PartitionStanding {
  const { topic, partition: index, replicas, isr, adding, leader } = partition;
  if (!isMoving(partition)) {
    throw new TidemarkError(
      'NO_REASSIGNMENT_IN_PROGRESS',
      `Partition ${index} of '${topic}' is not being reassigned.`,
    );
  }
  const original = replicas.filter((id) => !adding.includes(id));
  const inSync = original.filter((id) => isr.includes(id));
  const heir = original.includes(leader) ? leader : inSync.find((id) => electorate.canLead(id, partition));
  // The replicas being added may be the only live ones with all records.
  if (heir === undefined) {
    refuse(
      partition,
      `the reassignment cannot be cancelled, because none of the original replicas (${original.join(', ')}) is running and in sync; start one of these brokers, and wait until it is in sync`,
    );
  }
  return { replicas: original, isr: inSync, leader: heir, adding: [], removing: [], throttle: null };
}

function checkReplicas(
  image: MetadataImage,
  electorate: Electorate,
  partition: MetadataPartition,
  wanted: unknown,
): asserts wanted is readonly number[] {
  if (!Array.isArray(wanted) || wanted.length === 0)
    return refuse(partition, `replicas must be a list of at least one broker; got ${show(wanted)}`);
  if (new Set(wanted).size !== wanted.length)
    return refuse(partition, `a broker is listed twice: ${wanted.map(show).join(', ')}`);
  for (const id of wanted) {
    if (typeof id !== 'number' || image.broker(id) === undefined)
      refuse(partition, `broker ${show(id)} is not registered`);
    if (!partition.replicas.includes(id) && !electorate.isActive(id))
      refuse(
        partition,
        `broker ${id} is not running, and cannot copy the records; start it, or choose another`,
      );
  }
}

function refuse({ topic, partition }: MetadataPartition, why: string): never {
  throw new TidemarkError('INVALID_REPLICA_ASSIGNMENT', `Partition ${partition} of '${topic}': ${why}.`);
}
