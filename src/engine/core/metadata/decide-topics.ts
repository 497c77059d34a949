import { requireInteger, show, TidemarkError } from '../../common/errors.ts';
import { PARTITIONS_A_TOPIC_MAX, PARTITIONS_MAX } from '../../common/limits.ts';
import type {
  AnswerTo,
  CreatePartitions,
  CreateTopic,
  DecisionContext,
  DeleteTopic,
  Outcome,
  RemovePartitions,
} from './commands.ts';
import { Electorate } from './election.ts';
import { existingTopic, type MetadataImage, type MetadataPartition } from './image.ts';
import { spreadReplicas, withRoom } from './placement.ts';
import type { PartitionRecord } from './records.ts';
import { acceptConfig, clusterDefaults } from './topic-config.ts';
import { checkNewTopicName } from './topic-name.ts';

type Assignments = readonly (readonly number[])[];

/** The replicas of new partitions, and how many more each of them is to get. */
interface Placed {
  readonly assignments: Assignments;
  readonly missing: number;
}

const DEFAULT_REPLICAS_MAX = 3;

export function nameTaken(name: string): TidemarkError {
  return new TidemarkError(
    'TOPIC_ALREADY_EXISTS',
    `Topic '${name}' exists already. Use it, or choose another name.`,
  );
}

export function createTopic(
  image: MetadataImage,
  command: CreateTopic,
  context: DecisionContext,
): Outcome<AnswerTo<CreateTopic>> {
  const { name, validateOnly } = command;
  checkNewTopicName(name);
  if (image.topic(name) !== undefined) throw nameTaken(name);
  const config = acceptConfig(command.config, clusterDefaults(image, context.defaults));
  const electorate = new Electorate(image, context);
  const placed = placedBy(image, command, electorate);
  const { assignments } = placed;
  checkRoom(image, assignments.length);
  const topicId = context.newUuid();
  const partitions = partitionRecords(image, topicId, 0, placed, electorate);
  return {
    records: validateOnly === true ? [] : [{ type: 'topic', name, topicId, config }, ...partitions],
    answer: { name, topicId, config, assignments },
  };
}

export function deleteTopic(image: MetadataImage, { name }: DeleteTopic): Outcome<AnswerTo<DeleteTopic>> {
  const { topicId, partitions } = existingTopic(image, name);
  return { records: [{ type: 'topic-removed', topicId }], answer: { topicId, partitions } };
}

export function createPartitions(
  image: MetadataImage,
  { topic: name, count, assignments: given, validateOnly }: CreatePartitions,
  context: DecisionContext,
): Outcome<AnswerTo<CreatePartitions>> {
  const { topicId, partitions } = existingTopic(image, name);
  const before = partitions.length;
  checkPartitions(count);
  if (count <= before) {
    throw new TidemarkError(
      'INVALID_PARTITIONS',
      `Topic '${name}' has ${before} partitions, and the number can only grow; got ${count}.`,
    );
  }
  const electorate = new Electorate(image, context);
  // During a reassignment a partition has more replicas than it will have.
  const { replicas, removing, missing } = image.partitionOf(name, 0) as MetadataPartition;
  const replicationFactor = replicas.length - removing.length;
  if (given !== undefined) {
    checkAssignments(image, given);
    if (given.length !== count - before || given.some(({ length }) => length !== replicationFactor)) {
      throw new TidemarkError(
        'INVALID_REPLICA_ASSIGNMENT',
        `The ${count - before} new partitions of '${name}' need ${replicationFactor} replicas each, as its other partitions have.`,
      );
    }
  }
  const placed =
    given === undefined
      ? place(image, count - before, [1, replicationFactor + missing], electorate)
      : { assignments: given, missing: 0 };
  checkRoom(image, placed.assignments.length);
  const records = partitionRecords(image, topicId, before, placed, electorate);
  return { records: validateOnly === true ? [] : records, answer: { assignments: placed.assignments } };
}

export function removePartitions(
  image: MetadataImage,
  { topic: name, count }: RemovePartitions,
): Outcome<undefined> {
  const { topicId, partitions } = existingTopic(image, name);
  const isLess = requireInteger('a number of partitions', count, 1) < partitions.length;
  return { records: isLess ? [{ type: 'partitions-removed', topicId, count }] : [], answer: undefined };
}

function placedBy(image: MetadataImage, command: CreateTopic, electorate: Electorate): Placed {
  const { assignments, partitions, replicationFactor } = command;
  if (assignments === undefined) {
    const { replicasMin = 1, replicasMax = DEFAULT_REPLICAS_MAX } = command;
    for (const number of [replicationFactor ?? 1, replicasMin, replicasMax]) checkFactor(number);
    const brokers = image.brokers();
    const places = brokers.filter(({ id }) => !electorate.isDraining(id)).length;
    // A cluster with fewer brokers than that lacks nothing.
    const wanted = replicationFactor ?? Math.max(replicasMin, Math.min(replicasMax, places));
    if (wanted > places) throw tooFewBrokers(wanted, places, brokers.length - places);
    checkPartitions(partitions ?? 1);
    return place(image, partitions ?? 1, [replicasMin, wanted], electorate);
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

function tooFewBrokers(wanted: number, places: number, emptied: number): TidemarkError {
  const others = emptied === 0 ? '' : `, and ${emptied} that ${emptied === 1 ? 'is' : 'are'} being emptied`;
  return new TidemarkError(
    'INVALID_REPLICATION_FACTOR',
    `A replication factor of ${wanted} needs as many brokers; the cluster has ${places}${others}.`,
  );
}

/**
 * Chooses the replicas that active brokers can take now: at least `least`, and at most `wanted`. The others
 * are missing until more brokers run.
 */
function place(
  image: MetadataImage,
  partitions: number,
  [least, wanted]: readonly [number, number],
  electorate: Electorate,
): Placed {
  const free = image.brokers().filter(({ id }) => electorate.isActive(id) && !electorate.isDraining(id));
  const replicationFactor = Math.min(wanted, free.length);
  if (replicationFactor < least) {
    throw new TidemarkError(
      'INVALID_REPLICATION_FACTOR',
      `A new partition needs at least ${least} running ${least === 1 ? 'broker' : 'brokers'}; ${free.length} are running.`,
    );
  }
  const places = free.map(({ id, rack }) => {
    const held = image.fields.held.get(id)?.size ?? 0;
    return { id, rack, held, freeBytes: electorate.freeBytes(id) };
  });
  const roomy = withRoom(places, replicationFactor);
  const assignments = spreadReplicas(roomy, partitions, replicationFactor, image.fields.nextPartition);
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
  if (Number.isInteger(count) && count >= 1 && count <= PARTITIONS_A_TOPIC_MAX) return;
  throw new TidemarkError(
    'INVALID_PARTITIONS',
    `A topic has 1 to ${PARTITIONS_A_TOPIC_MAX} partitions; got ${show(count)}.`,
  );
}

/** Partition ids are never reused, so that remains of a deleted partition cannot be taken for another one. */
function checkRoom(image: MetadataImage, partitions: number): void {
  if (image.fields.nextPartition + partitions <= PARTITIONS_MAX) return;
  throw new TidemarkError(
    'INVALID_PARTITIONS',
    `A cluster can create ${PARTITIONS_MAX} partitions in total, deleted ones included, and ${PARTITIONS_MAX - image.fields.nextPartition} are left.`,
  );
}

function checkAssignments(image: MetadataImage, assignments: Assignments): void {
  const refuse = (what: string): never => {
    throw new TidemarkError('INVALID_REPLICA_ASSIGNMENT', what);
  };
  if (!Array.isArray(assignments) || ![...assignments].every((replicas) => Array.isArray(replicas))) {
    refuse(`Assignments must be a list of brokers for each partition; got ${show(assignments)}.`);
  }
  for (const [partition, replicas] of assignments.entries()) {
    const which = `The assignment of partition ${partition}`;
    if (replicas.length === 0) refuse(`${which} is empty; it needs at least one broker.`);
    if (new Set(replicas).size !== replicas.length) {
      refuse(`${which} names a broker twice: ${replicas.map(show).join(', ')}.`);
    }
    for (const id of replicas) {
      if (typeof id !== 'number' || image.broker(id) === undefined)
        refuse(`${which} names broker ${show(id)}, which is not registered.`);
    }
    if (replicas.length !== assignments[0].length) {
      refuse(
        `${which} has ${replicas.length} replicas, and that of partition 0 has ${assignments[0].length}; all need the same number.`,
      );
    }
  }
}

/** New partitions are empty, so all active replicas are in sync. */
function partitionRecords(
  image: MetadataImage,
  topicId: string,
  first: number,
  { assignments, missing }: Placed,
  electorate: Electorate,
): PartitionRecord[] {
  return assignments.map((replicas, n): PartitionRecord => {
    const partition = first + n;
    const isr = replicas.filter((id) => electorate.isActive(id));
    if (isr.length === 0) {
      throw new TidemarkError(
        'INVALID_REPLICA_ASSIGNMENT',
        `None of the brokers of partition ${partition} is running (${replicas.join(', ')}); start one, or choose others.`,
      );
    }
    const id = image.fields.nextPartition + n;
    const epochs = { leaderEpoch: 0, partitionEpoch: 0 };
    const lack = missing === 0 ? undefined : { missing };
    return { type: 'partition', id, topicId, partition, replicas, isr, leader: isr[0], ...epochs, ...lack };
  });
}
