import { requireInteger, show, TidemarkError } from '../../common/errors.ts';
import { MAX_PARTITIONS, MAX_PARTITIONS_PER_TOPIC } from '../../common/limits.ts';
import { currentLoad, NO_LOAD, weighLoads } from '../balance/broker-loads.ts';
import { replicationFactorOf } from '../replication/min-isr.ts';
import type {
  Accepted,
  CommandResult,
  CompleteCreation,
  CreatePartitions,
  CreateTopic,
  DecisionContext,
  DeleteTopic,
  RemovePartitions,
} from './commands.ts';
import { Eligibility } from './election.ts';
import { existingTopic, type MetadataImage, type MetadataPartition } from './image.ts';
import { spreadByLoad, spreadReplicas, withFreeSpace } from './placement.ts';
import type { MetadataRecord, PartitionRecord } from './records.ts';
import { applyPolicy, clusterDefaults, parseConfig } from './topic-config.ts';
import { caseCollisionError, checkNewTopicName } from './topic-name.ts';

type ReplicaLists = readonly (readonly number[])[];

/** The replicas of new partitions. `missing` is how many more replicas each partition gets once enough brokers run. */
interface Placement {
  readonly assignments: ReplicaLists;
  readonly missing: number;
}

const DEFAULT_MAX_REPLICAS = 3;

export function topicExistsError(name: string): TidemarkError {
  return new TidemarkError(
    'TOPIC_ALREADY_EXISTS',
    `Topic '${name}' exists already. Use it, or choose another name.`,
  );
}

export function createTopic(
  image: MetadataImage,
  command: CreateTopic,
  context: DecisionContext,
): Accepted<CommandResult<CreateTopic>> {
  const { name, validateOnly } = command;
  checkNewTopicName(name);
  if (image.topic(name) !== undefined) throw topicExistsError(name);
  const similar = image.fields.namesByLowerCase.get(name.toLowerCase());
  if (similar !== undefined) throw caseCollisionError(name, similar);
  const given = parseConfig(command.config, clusterDefaults(image, context.defaults));
  const placement = placementOf(image, command, context);
  const { assignments, missing } = placement;
  const config = applyPolicy(context.topicPolicy, {}, given, assignments.length);
  checkPartitionIds(image, assignments.length);
  const topicId = context.newUuid();
  const partitions = partitionRecords(image, topicId, 0, placement, context);
  return {
    records: validateOnly === true ? [] : [{ type: 'topic', name, topicId, config }, ...partitions],
    result: { name, topicId, config, assignments, missing },
  };
}

export function deleteTopic(
  image: MetadataImage,
  { name }: DeleteTopic,
): Accepted<CommandResult<DeleteTopic>> {
  const { topicId, partitions } = existingTopic(image, name);
  return { records: [{ type: 'topic-removed', topicId }], result: { topicId, partitions } };
}

export function createPartitions(
  image: MetadataImage,
  { topic: name, count, assignments: given, validateOnly }: CreatePartitions,
  context: DecisionContext,
): Accepted<CommandResult<CreatePartitions>> {
  const { topicId, partitions, config } = existingTopic(image, name);
  const before = partitions.length;
  checkPartitions(count);
  context.topicPolicy?.(config, config, count);
  if (count <= before) {
    throw new TidemarkError(
      'INVALID_PARTITIONS',
      `Topic '${name}' has ${before} partitions, and the number can only grow; got ${count}.`,
    );
  }
  // New partitions get as many replicas as partition 0, without those that a reassignment is about to remove.
  const first = image.partitionOf(name, 0) as MetadataPartition;
  const replicationFactor = first.replicas.length - first.removing.length;
  const wanted = first.missing > 0 ? replicationFactorOf(first) : replicationFactor;
  if (given !== undefined) {
    checkAssignments(image, given);
    if (given.length !== count - before || given.some(({ length }) => length !== replicationFactor)) {
      throw new TidemarkError(
        'INVALID_REPLICA_ASSIGNMENT',
        `The ${count - before} new partitions of '${name}' need ${replicationFactor} replicas each, as its other partitions have.`,
      );
    }
  }
  const placement =
    given === undefined
      ? place(image, count - before, [1, wanted], context, partitions)
      : { assignments: given, missing: 0 };
  checkPartitionIds(image, placement.assignments.length);
  const records = partitionRecords(image, topicId, before, placement, context);
  return { records: validateOnly === true ? [] : records, result: { assignments: placement.assignments } };
}

/** Marks partitions as created, and elects a leader for those that have lost theirs meanwhile. */
export function completeCreation(
  image: MetadataImage,
  { partitions, creators }: CompleteCreation,
  context: DecisionContext,
): Accepted<undefined> {
  const eligibility = new Eligibility(image, context);
  const outcomes = partitions
    .flatMap((id) => image.partition(id) ?? [])
    .map(({ isNew: _, ...partition }) => {
      const election =
        partition.leader === -1 ? eligibility.change(partition, eligibility.reconcile(partition)) : undefined;
      return { election, isr: election?.isr ?? partition.isr };
    });
  const lacking = outcomes.flatMap(({ isr }) => isr).find((id) => !creators.includes(id));
  if (lacking !== undefined)
    throw new TidemarkError('BROKER_FAILED', `Broker ${lacking} is in sync, but has not created its logs.`);
  const elections = outcomes.flatMap(({ election }) => election ?? []);
  return { records: [...logsCreated(image, partitions), ...elections], result: undefined };
}

/** Returns the record that marks these partitions as created, unless none of them is new. */
export function logsCreated(image: MetadataImage, ids: readonly number[]): MetadataRecord[] {
  const partitions = ids.filter((id) => image.partition(id)?.isNew === true);
  return partitions.length === 0 ? [] : [{ type: 'logs-created', partitions }];
}

export function removePartitions(
  image: MetadataImage,
  { topic: name, count }: RemovePartitions,
): Accepted<undefined> {
  const { topicId, partitions } = existingTopic(image, name);
  const isLess = requireInteger('a number of partitions', count, 1) < partitions.length;
  return { records: isLess ? [{ type: 'partitions-removed', topicId, count }] : [], result: undefined };
}

function placementOf(image: MetadataImage, command: CreateTopic, context: DecisionContext): Placement {
  const { assignments, partitions, replicationFactor } = command;
  if (assignments === undefined) {
    const { minReplicas = 1, maxReplicas = DEFAULT_MAX_REPLICAS } = command;
    for (const number of [replicationFactor ?? 1, minReplicas, maxReplicas]) checkFactor(number);
    const brokers = image.brokers();
    const available = brokers.filter(({ id }) => !context.isDraining(id)).length;
    // Cap the default at the number of brokers. Otherwise a small cluster would wait forever for missing replicas.
    const wanted = replicationFactor ?? Math.max(minReplicas, Math.min(maxReplicas, available));
    if (wanted > available) throw tooFewBrokers(wanted, available, brokers.length - available);
    checkPartitions(partitions ?? 1);
    return place(image, partitions ?? 1, [minReplicas, wanted], context);
  }
  if (partitions !== undefined || replicationFactor !== undefined) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'The assignments already say how many partitions and replicas there are: leave out partitions and replicationFactor.',
    );
  }
  checkAssignments(image, assignments);
  checkPartitions(assignments.length);
  return { assignments, missing: 0 };
}

function tooFewBrokers(wanted: number, available: number, draining: number): TidemarkError {
  const others =
    draining === 0 ? '' : `, and ${draining} that ${draining === 1 ? 'is' : 'are'} being drained`;
  return new TidemarkError(
    'INVALID_REPLICATION_FACTOR',
    `A replication factor of ${wanted} needs as many brokers; the cluster has ${available}${others}.`,
  );
}

/**
 * Assigns `wanted` replicas of each new partition to active brokers. If there are too few active brokers, the remaining
 * replicas are counted as `missing`. Throws if not even `min` replicas can be placed. `existing` lists the ids of the
 * partitions that the topic already has.
 */
function place(
  image: MetadataImage,
  partitions: number,
  [min, wanted]: readonly [number, number],
  context: DecisionContext,
  existing: readonly number[] = [],
): Placement {
  const eligibility = new Eligibility(image, context);
  const active = image.brokers().filter(({ id }) => eligibility.isActive(id) && !context.isDraining(id));
  const replicationFactor = Math.min(wanted, active.length);
  if (replicationFactor < min) {
    throw new TidemarkError(
      'INVALID_REPLICATION_FACTOR',
      `A new partition needs at least ${min} running ${min === 1 ? 'broker' : 'brokers'}; ${active.length} are running.`,
    );
  }
  const available = active.map(({ id, rack }) => {
    const held = image.fields.held.get(id)?.size ?? 0;
    return { id, rack, held, freeBytes: context.freeBytes(id) };
  });
  const candidates = withFreeSpace(available, replicationFactor);
  const loads = weighLoads(
    candidates.map(({ id }) => currentLoad(image, id, context.loadOf?.(id) ?? NO_LOAD)),
  );
  const leaders = existing.map((id) => (image.partition(id) as MetadataPartition).replicas[0]);
  const assignments =
    loads === undefined
      ? spreadReplicas(candidates, partitions, replicationFactor, image.fields.nextPartition)
      : spreadByLoad(candidates, partitions, replicationFactor, loads, leaders);
  return { assignments, missing: wanted - replicationFactor };
}

function checkFactor(count: number): void {
  if (Number.isInteger(count) && count >= 1) return;
  throw new TidemarkError(
    'INVALID_REPLICATION_FACTOR',
    `The replication factor must be a whole number of at least 1; got ${show(count)}.`,
  );
}

function checkPartitions(count: number): void {
  if (Number.isInteger(count) && count >= 1 && count <= MAX_PARTITIONS_PER_TOPIC) return;
  throw new TidemarkError(
    'INVALID_PARTITIONS',
    `A topic has 1 to ${MAX_PARTITIONS_PER_TOPIC} partitions; got ${show(count)}.`,
  );
}

/**
 * Throws if too few partition ids are left. Ids are never reused, so that leftovers of a deleted partition
 * cannot be mistaken for another one.
 */
function checkPartitionIds(image: MetadataImage, partitions: number): void {
  if (image.fields.nextPartition + partitions <= MAX_PARTITIONS) return;
  throw new TidemarkError(
    'INVALID_PARTITIONS',
    `A cluster can create ${MAX_PARTITIONS} partitions in total, deleted ones included, and ${MAX_PARTITIONS - image.fields.nextPartition} are left.`,
  );
}

function checkAssignments(image: MetadataImage, assignments: ReplicaLists): void {
  const reject = (what: string): never => {
    throw new TidemarkError('INVALID_REPLICA_ASSIGNMENT', what);
  };
  if (!Array.isArray(assignments) || ![...assignments].every((replicas) => Array.isArray(replicas))) {
    reject(`Assignments must be a list of brokers for each partition; got ${show(assignments)}.`);
  }
  for (const [partition, replicas] of assignments.entries()) {
    const label = `The assignment of partition ${partition}`;
    if (replicas.length === 0) reject(`${label} is empty; it needs at least one broker.`);
    if (new Set(replicas).size !== replicas.length) {
      reject(`${label} names a broker twice: ${replicas.map(show).join(', ')}.`);
    }
    for (const id of replicas) {
      if (typeof id !== 'number' || image.broker(id) === undefined)
        reject(`${label} names broker ${show(id)}, which is not registered.`);
    }
    if (replicas.length !== assignments[0].length) {
      reject(
        `${label} has ${replicas.length} replicas, and that of partition 0 has ${assignments[0].length}; all need the same number.`,
      );
    }
  }
}

/** Returns the records that create the partitions. They are empty, so all replicas on active brokers start in sync. */
function partitionRecords(
  image: MetadataImage,
  topicId: string,
  first: number,
  { assignments, missing }: Placement,
  context: DecisionContext,
): PartitionRecord[] {
  const eligibility = new Eligibility(image, context);
  return assignments.map((replicas, n): PartitionRecord => {
    const partition = first + n;
    const isr = replicas.filter((id) => eligibility.isActive(id));
    if (isr.length === 0) {
      throw new TidemarkError(
        'INVALID_REPLICA_ASSIGNMENT',
        `None of the brokers of partition ${partition} is running (${replicas.join(', ')}); start one, or choose others.`,
      );
    }
    const id = image.fields.nextPartition + n;
    const initial = { leaderEpoch: 0, partitionEpoch: 0, isNew: true } as const;
    const lack = missing === 0 ? undefined : { missing };
    return { type: 'partition', id, topicId, partition, replicas, isr, leader: isr[0], ...initial, ...lack };
  });
}
