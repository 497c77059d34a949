// The controller's logic consists of two pure functions. decide() turns a command into metadata records. apply() turns
// those records into the next image, which is an immutable view of all the cluster's metadata.
import { show, TidemarkError } from '../../common/errors.ts';
import { apply } from './apply.ts';
import type {
  Accepted,
  Command,
  CommandResult,
  CommandResults,
  CreateCluster,
  Decided,
  Decision,
  DecisionContext,
} from './commands.ts';
import { alterUser, createAcls, deleteAcls } from './decide-access.ts';
import {
  allocateProducerIds,
  fenceBroker,
  registerBroker,
  removeBroker,
  restoreCluster,
  shutDownBroker,
  startCluster,
  unfenceBroker,
} from './decide-brokers.ts';
import { alterBrokerConfig, alterTopicConfig } from './decide-configs.ts';
import { alterIsr, balanceLeaders, electLeader } from './decide-partitions.ts';
import { addMissingReplicas, endReassignments, reassign } from './decide-reassignment.ts';
import {
  completeCreation,
  createPartitions,
  createTopic,
  deleteTopic,
  removePartitions,
} from './decide-topics.ts';
import { decodeRecords } from './decode-records.ts';
import type { MetadataImage } from './image.ts';
import { CLUSTER_ID, encodeRecords, METADATA_VERSION, type MetadataRecord } from './records.ts';

type Deciders = {
  readonly [Type in Command['type']]: (
    image: MetadataImage,
    command: Extract<Command, { readonly type: Type }>,
    context: DecisionContext,
  ) => Accepted<CommandResults[Type]>;
};

const deciders: Deciders = {
  'create-cluster': createCluster,
  'register-broker': registerBroker,
  'start-cluster': startCluster,
  'fence-broker': fenceBroker,
  'unfence-broker': unfenceBroker,
  'shut-down-broker': shutDownBroker,
  'remove-broker': removeBroker,
  'create-topic': createTopic,
  'delete-topic': deleteTopic,
  'create-partitions': createPartitions,
  'complete-creation': completeCreation,
  'remove-partitions': removePartitions,
  'alter-topic-config': alterTopicConfig,
  'alter-broker-config': alterBrokerConfig,
  'alter-isr': alterIsr,
  'elect-leader': electLeader,
  reassign,
  'add-missing-replicas': addMissingReplicas,
  'end-reassignments': endReassignments,
  'balance-leaders': balanceLeaders,
  'alter-user': alterUser,
  'allocate-producer-ids': allocateProducerIds,
  'create-acls': createAcls,
  'delete-acls': deleteAcls,
};

/**
 * Returns the records to commit in one entry, or a rejection with Kafka's error code. The records take effect
 * only with apply().
 */
export function decide<Each extends Command>(
  image: MetadataImage,
  command: Each,
  context: DecisionContext,
): Decision<CommandResult<Each>> {
  try {
    if (!Object.hasOwn(deciders, (command as Command | null)?.type ?? '')) throw unknownCommand(command);
    if (image.clusterId === undefined && command.type !== 'create-cluster')
      throw new TidemarkError('INVALID_ARGUMENT', 'There is no cluster yet. Create it first.');
    // The table's type guarantees that each function matches its command.
    const decider = deciders[command.type] as (...args: unknown[]) => Accepted<CommandResult<Each>>;
    return decider(image, command, context);
  } catch (error) {
    if (error instanceof TidemarkError) return { records: [], rejection: error };
    throw error;
  }
}

/**
 * Decides on several commands in order. Each command sees the changes of the commands before it. Returns the records of
 * all commands together, to be committed as one log entry.
 */
export function decideAll(
  image: MetadataImage,
  commands: readonly Command[],
  context: DecisionContext,
): { readonly records: readonly MetadataRecord[]; readonly decisions: readonly Decided[] } {
  const records: MetadataRecord[] = [];
  const decisions: Decided[] = [];
  let next = image;
  for (const command of commands) {
    try {
      const decision = decide(next, command, context);
      if (decision.records.length > 0) {
        requireReadable(command, decision.records);
        next = apply(next, decision.records, image.offset, image.term);
      }
      decisions.push(decision);
      for (const record of decision.records) records.push(record);
    } catch (rejection) {
      decisions.push({ records: [], rejection });
    }
  }
  return { records, decisions };
}

/**
 * Rejects a command whose records could not be decoded again. One such record would make every later start
 * fail.
 */
function requireReadable({ type }: Command, records: readonly MetadataRecord[]): void {
  try {
    decodeRecords(encodeRecords(records), `the records of '${type}'`);
  } catch (cause) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `Nothing was changed: the metadata log could not be read again after '${type}' with these values.`,
      { cause },
    );
  }
}

function createCluster(
  image: MetadataImage,
  { clusterId, mayReplaceId }: CreateCluster,
): Accepted<undefined> {
  if (typeof clusterId !== 'string' || !CLUSTER_ID.test(clusterId)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `The id of a cluster must have 1 to 64 letters, digits, '_' or '-'; got ${show(clusterId)}.`,
    );
  }
  if (image.clusterId === clusterId) return { records: [], result: undefined };
  if (image.clusterId !== undefined) {
    if (mayReplaceId) return restoreCluster(image, clusterId);
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `This metadata belongs to cluster ${image.clusterId}, not to ${clusterId}. Use a separate directory for each cluster.`,
    );
  }
  return { records: [{ type: 'cluster', clusterId, version: METADATA_VERSION }], result: undefined };
}

function unknownCommand(command: unknown): TidemarkError {
  const type = (command as { type?: unknown } | null)?.type;
  const known = Object.keys(deciders).join(', ');
  return new TidemarkError('INVALID_ARGUMENT', `There is no command ${show(type)}. Known: ${known}.`);
}
