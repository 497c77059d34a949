import { type ErrorCode, requireInteger, show, TidemarkError } from '../../common/errors.ts';
import { NO_LOAD } from '../balance/broker-loads.ts';
import type {
  Accepted,
  AddMissingReplicas,
  CommandResult,
  DecisionContext,
  EndReassignments,
  Reassign,
  ReassignTarget,
} from './commands.ts';
import { Eligibility, type PartitionUpdate } from './election.ts';
import { existingPartition, type MetadataImage, type MetadataPartition } from './image.ts';
import type { PartitionChangeRecord } from './records.ts';
import { replacementAmong } from './replacement.ts';

/** The codes with which a cancellation fails if the reassignment has already ended, or its topic was deleted. */
export const ENDED_CODES: readonly ErrorCode[] = [
  'NO_REASSIGNMENT_IN_PROGRESS',
  'UNKNOWN_TOPIC_OR_PARTITION',
];

export function reassign(
  image: MetadataImage,
  { targets, throttle }: Reassign,
  context: DecisionContext,
): Accepted<CommandResult<Reassign>> {
  if (!Array.isArray(targets)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `A reassignment needs a list of partitions and their replicas; got ${show(targets)}.`,
    );
  }
  if (throttle !== undefined) requireInteger('the throttle of a reassignment', throttle, 1);
  const eligibility = new Eligibility(image, context);
  const records = new Map<number, PartitionChangeRecord | undefined>();
  for (const target of targets) {
    const partition = existingPartition(image, target?.topic, target?.partition);
    if (records.has(partition.id))
      reject(partition, `it is listed twice; list it once, with its new replicas`);
    const elected = electIfLeaderless(eligibility, partition);
    const known = { ...partition, ...elected };
    const update =
      target.replicas === null
        ? cancelReassignment(eligibility, known)
        : startReassignment(image, eligibility, known, target, throttle ?? null);
    records.set(partition.id, eligibility.change(partition, { ...elected, ...update }));
  }
  const changes = [...records.values()].filter((record) => record !== undefined);
  return { records: changes, result: { partitions: changes.map(({ id }) => id) } };
}

export function addMissingReplicas(
  image: MetadataImage,
  _: AddMissingReplicas,
  context: DecisionContext,
): Accepted<CommandResult<AddMissingReplicas>> {
  const eligibility = new Eligibility(image, context);
  const brokers = image.brokers().filter(({ id }) => eligibility.isActive(id) && !context.isDraining(id));
  const replacement = replacementAmong(image, brokers, (id) => context.loadOf?.(id) ?? NO_LOAD);
  const lacking = image.partitions().filter(lacksReplicas);
  const targets = lacking.flatMap(({ topic, partition, replicas, removing, adding, missing }) => {
    const staying = replicas.filter((broker) => !removing.includes(broker));
    const count = Math.min(missing - adding.length, replacement.countCandidates(staying));
    if (count === 0) return [];
    return { topic, partition, replicas: replacement.extend(staying, staying.length + count), missing };
  });
  return reassign(image, { type: 'reassign', targets }, context);
}

/** Whether a partition is missing replicas that are not being added yet, and has a leader to copy them from. */
export function lacksReplicas({ missing, adding, leader }: MetadataPartition): boolean {
  return missing > adding.length && leader !== -1;
}

export function endReassignments(
  image: MetadataImage,
  _: EndReassignments,
  context: DecisionContext,
): Accepted<CommandResult<EndReassignments>> {
  const eligibility = new Eligibility(image, context);
  const records = image
    .partitions()
    // Skip partitions whose leader has died. The 'fence-broker' command has to elect a new leader first.
    .filter((partition) => isReassigning(partition) && !isLeaderless(eligibility, partition))
    .flatMap((partition) => eligibility.change(partition, {}) ?? [])
    .filter(({ adding, removing }) => adding !== undefined || removing !== undefined);
  return { records, result: { ended: records.map(({ id }) => id) } };
}

/**
 * Elects a leader before a partition's replicas change, if the partition has no running leader. If the metadata still
 * names a dead leader, this is a normal failover. If the metadata names no leader, only a replica with all acknowledged
 * records can be elected.
 */
function electIfLeaderless(eligibility: Eligibility, partition: MetadataPartition): PartitionUpdate {
  if (!isLeaderless(eligibility, partition)) return {};
  if (partition.leader !== -1) return eligibility.reconcile(partition);
  const leader = eligibility.elect(partition);
  return leader === -1 ? {} : eligibility.withLeader(leader, partition);
}

export function isReassigning({ adding, removing }: MetadataPartition): boolean {
  return adding.length > 0 || removing.length > 0;
}

function isLeaderless(eligibility: Eligibility, { leader }: MetadataPartition): boolean {
  return leader === -1 || !eligibility.isUp(leader);
}

/** Adds the new replicas. If they are all in sync already, the same change completes the reassignment. */
function startReassignment(
  image: MetadataImage,
  eligibility: Eligibility,
  partition: MetadataPartition,
  { replicas: wanted, missing = 0 }: ReassignTarget,
  throttle: number | null,
): PartitionUpdate {
  checkReplicas(image, eligibility, partition, wanted);
  const { replicas, isr, eligible, adding: before, leader } = partition;
  const original = replicas.filter((id) => !before.includes(id));
  // Drop the replicas that an earlier reassignment was still adding. Keep such a replica if it is in sync or eligible
  // to lead, because it may be the only replica with all records.
  const kept = replicas.filter((id) => original.includes(id) || isr.includes(id) || eligible.includes(id));
  const merged = [...wanted, ...kept.filter((id) => !wanted.includes(id))];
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
 * Restores the original replicas immediately. Replicas that were being added are dropped even if they are in sync.
 * Throws unless one of the original replicas is in sync and can lead.
 */
function cancelReassignment(eligibility: Eligibility, partition: MetadataPartition): PartitionUpdate {
  const { topic, partition: index, replicas, isr, adding, leader } = partition;
  if (!isReassigning(partition)) {
    throw new TidemarkError(
      'NO_REASSIGNMENT_IN_PROGRESS',
      `Partition ${index} of '${topic}' is not being reassigned.`,
    );
  }
  const original = replicas.filter((id) => !adding.includes(id));
  const inSync = original.filter((id) => isr.includes(id));
  const newLeader = original.includes(leader)
    ? leader
    : inSync.find((id) => eligibility.canLead(id, partition));
  // Cancelling could lose data here: the replicas being added may be the only running replicas with all records.
  if (newLeader === undefined) {
    reject(
      partition,
      `the reassignment cannot be cancelled, because none of the original replicas (${original.join(', ')}) is running and in sync; start one of these brokers, and wait until it is in sync`,
    );
  }
  return { replicas: original, isr: inSync, leader: newLeader, adding: [], removing: [], throttle: null };
}

function checkReplicas(
  image: MetadataImage,
  eligibility: Eligibility,
  partition: MetadataPartition,
  wanted: unknown,
): asserts wanted is readonly number[] {
  if (!Array.isArray(wanted) || wanted.length === 0)
    return reject(partition, `replicas must be a list of at least one broker; got ${show(wanted)}`);
  if (new Set(wanted).size !== wanted.length)
    return reject(partition, `a broker is listed twice: ${wanted.map(show).join(', ')}`);
  for (const id of wanted) {
    if (typeof id !== 'number' || image.broker(id) === undefined)
      reject(partition, `broker ${show(id)} is not registered`);
    if (!partition.replicas.includes(id) && !eligibility.isActive(id))
      reject(
        partition,
        `broker ${id} is not running, and cannot copy the records; start it, or choose another`,
      );
  }
}

function reject({ topic, partition }: MetadataPartition, reason: string): never {
  throw new TidemarkError('INVALID_REPLICA_ASSIGNMENT', `Partition ${partition} of '${topic}': ${reason}.`);
}
