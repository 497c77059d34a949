import { readLog } from '../../engine/broker/api/fetch.ts';
import { type ErrorCode, errorNumber, TidemarkError } from '../../engine/common/errors.ts';
import { coordinatorPartition, OFFSETS_TOPIC } from '../../engine/core/coordinator-partition.ts';
import { checkMarker, type TransactionEnd } from '../../engine/core/replication/producer-states.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';
import { encodeMarker } from '../../engine/log/batch/transaction-marker.ts';
import {
  handler,
  type RemoteClient,
  type RequestContext,
  type RequestHandler,
} from '../../rpc/broker/context.ts';
import {
  type ProducerIdentity,
  type TopicPartitions,
  TRANSACTION_STATES,
  type Transaction,
} from '../core/transaction.ts';
import {
  addOffsetsToTxn,
  addPartitionsToTxn,
  describeTransactions,
  endTxn,
  initProducerId,
  listTransactions,
  writeTxnMarkers,
} from '../protocol/transactions.ts';
import type { TransactionCoordinator } from './transaction-coordinator.ts';

/** Called when the marker of a transaction is committed in a partition of __consumer_offsets. */
type MarkerCallback = (partitionId: number, producerId: number, isCommit: boolean) => void;

export function transactionHandlers(
  coordinator: TransactionCoordinator,
  onOffsetsMarker: MarkerCallback,
): RequestHandler[] {
  return [
    initProducerIdHandler(coordinator),
    addPartitionsToTxnHandler(coordinator),
    addOffsetsToTxnHandler(coordinator),
    endTxnHandler(coordinator),
    describeTransactionsHandler(coordinator),
    listTransactionsHandler(coordinator),
    writeTxnMarkersHandler(onOffsetsMarker),
  ];
}

/** Version 6 can keep a transaction open when its producer restarts (KIP-939), which is not supported. */
const INIT_PRODUCER_ID_MAX = 5;

/**
 * Gives a new producer id to each producer without a transactional id. A producer with a transactional id
 * replaces the last one that had it, whose transaction is aborted.
 */
const initProducerIdHandler = (coordinator: TransactionCoordinator) =>
  handler(
    initProducerId,
    (context, { transactionalId, transactionTimeoutMs, producerId, producerEpoch }, answer) => {
      const refuse = (error: ErrorCode): void =>
        answer({ errorCode: errorNumber(error), producerId: -1, producerEpoch: -1 });
      if (transactionalId === null) {
        const allocated = context.host.metadata().then(async (metadata) => {
          const producer = await metadata.newProducer();
          noteOwner(coordinator, context, producer.producerId);
          return producer;
        });
        allocated.then(answer).catch((error) => {
          // Clients retry after this error.
          if (error instanceof TidemarkError) refuse('COORDINATOR_NOT_AVAILABLE');
          else context.failed(error);
        });
        return;
      }
      const shard = coordinator.shardOf(context, transactionalId);
      if (typeof shard === 'string') {
        refuse(shard);
        return;
      }
      const expected = producerId < 0 ? undefined : { producerId, producerEpoch };
      shard.initialize(
        transactionalId,
        expected,
        transactionTimeoutMs,
        context.nowMs(),
        ({ error, ...identity }) =>
          answer({ errorCode: errorNumber(fencingError(error, context.version, 4)), ...identity }),
      );
    },
    INIT_PRODUCER_ID_MAX,
  );

/** How many producers are remembered with their users. */
const OWNERS_MAX = 10_000;

function noteOwner(
  { givenTo }: TransactionCoordinator,
  { client }: RequestContext,
  producerId: number,
): void {
  const { principal } = client as Partial<RemoteClient>;
  if (principal === undefined) return;
  // The map is in the order of insertion, so the oldest comes first.
  for (const oldest of givenTo.keys()) if (givenTo.size >= OWNERS_MAX) givenTo.delete(oldest);
  givenTo.set(producerId, principal);
}

/**
 * Replaces PRODUCER_FENCED for clients that do not know it yet. They know it from version `since` of the
 * request on.
 */
function fencingError(error: ErrorCode, version: number, since: number): ErrorCode {
  return error === 'PRODUCER_FENCED' && version < since ? 'INVALID_PRODUCER_EPOCH' : error;
}

interface NamedPartitions {
  readonly name: string;
  readonly partitions: readonly number[];
}

/**
 * Adds the partitions that a producer is about to write to. From version 4 on, only brokers send this
 * request, on behalf of producers (KIP-890).
 */
const addPartitionsToTxnHandler = (coordinator: TransactionCoordinator) =>
  handler(addPartitionsToTxn, (context, request, answer) => {
    if (context.version < 4) {
      const { v3AndBelowTopics: topics, v3AndBelowTransactionalId: transactionalId } = request;
      const { v3AndBelowProducerId: producerId, v3AndBelowProducerEpoch: producerEpoch } = request;
      const begin = (unknown: ReadonlySet<string>): void => {
        const respond = (error: ErrorCode): void => {
          const errorOf = (topic: string, partition: number): ErrorCode => {
            if (unknown.size === 0) return fencingError(error, context.version, 2);
            const isUnknown = unknown.has(`${partition} ${topic}`);
            return isUnknown ? 'UNKNOWN_TOPIC_OR_PARTITION' : 'OPERATION_NOT_ATTEMPTED';
          };
          answer({ resultsByTopicV3AndBelow: resultsOf(topics, errorOf) });
        };
        if (unknown.size > 0) respond('NONE');
        else add(coordinator, context, transactionalId, { producerId, producerEpoch }, topics, respond);
      };
      unknownOf(context, topics).then(begin).catch(context.failed);
      return;
    }
    const { transactions } = request;
    const results = transactions.map(({ transactionalId }) => ({
      transactionalId,
      topicResults: [] as ReturnType<typeof resultsOf>,
    }));
    let unanswered = transactions.length + 1;
    const finish = (): void => {
      if (--unanswered === 0) answer({ resultsByTransaction: results });
    };
    for (const [index, { transactionalId, verifyOnly, topics, ...producer }] of transactions.entries()) {
      const respond = (errorOf: (topic: string, partition: number) => ErrorCode): void => {
        results[index].topicResults = resultsOf(topics, errorOf);
        finish();
      };
      const shard = coordinator.shardOf(context, transactionalId);
      if (verifyOnly && typeof shard !== 'string')
        respond((topic, partition) =>
          shard.verify(transactionalId, producer, { topic, partitions: [partition] }),
        );
      else add(coordinator, context, transactionalId, producer, topics, (error) => respond(() => error));
    }
    finish();
  });

function add(
  coordinator: TransactionCoordinator,
  context: RequestContext,
  transactionalId: string,
  producer: ProducerIdentity,
  topics: readonly NamedPartitions[],
  respond: (error: ErrorCode) => void,
): void {
  const shard = coordinator.shardOf(context, transactionalId);
  if (typeof shard === 'string') respond(shard);
  else {
    const added: TopicPartitions[] = topics.map(({ name: topic, partitions }) => ({ topic, partitions }));
    shard.add(transactionalId, producer, added, context.nowMs(), respond);
  }
}

function resultsOf(
  topics: readonly NamedPartitions[],
  errorOf: (topic: string, partition: number) => ErrorCode,
) {
  return topics.map(({ name, partitions }) => ({
    name,
    resultsByPartition: partitions.map((partitionIndex) => ({
      partitionIndex,
      partitionErrorCode: errorNumber(errorOf(name, partitionIndex)),
    })),
  }));
}

/**
 * Returns the partitions that do not exist. If there are any, no partition is added. If the main thread does
 * not answer, this assumes that all exist.
 */
async function unknownOf(
  context: RequestContext,
  topics: readonly NamedPartitions[],
): Promise<ReadonlySet<string>> {
  const unknown = new Set<string>();
  // Most partitions have a replica here, and asking the main thread would take longer than everything else.
  const isHere = (topic: string, partition: number): boolean =>
    context.host.replicaOf(topic, partition) !== undefined;
  if (topics.every(({ name, partitions }) => partitions.every((each) => isHere(name, each)))) return unknown;
  try {
    const metadata = await context.host.metadata();
    for (const { name, partitions } of topics) {
      const known = (await metadata.find(name, Math.max(...partitions)))?.partitions ?? [];
      for (const partition of partitions)
        if (known[partition] === undefined) unknown.add(`${partition} ${name}`);
    }
  } catch {
    return new Set();
  }
  return unknown;
}

/** Adds the partition that stores a group's offsets. The producer is about to commit offsets there. */
const addOffsetsToTxnHandler = (coordinator: TransactionCoordinator) =>
  handler(addOffsetsToTxn, (context, request, answer) => {
    const { transactionalId, producerId, producerEpoch, groupId } = request;
    const respond = (error: ErrorCode): void =>
      answer({ errorCode: errorNumber(fencingError(error, context.version, 2)) });
    const begin = (topic: TopicPartitions | undefined): void => {
      const shard = coordinator.shardOf(context, transactionalId);
      if (typeof shard === 'string') respond(shard);
      else if (topic === undefined) respond('COORDINATOR_NOT_AVAILABLE');
      else shard.add(transactionalId, { producerId, producerEpoch }, [topic], context.nowMs(), respond);
    };
    offsetsPartitionOf(context, groupId).then(begin).catch(context.failed);
  });

/**
 * Returns the partition of __consumer_offsets that stores a group, or undefined if the topic cannot be
 * created now.
 */
export async function offsetsPartitionOf(
  context: RequestContext,
  group: string,
): Promise<TopicPartitions | undefined> {
  try {
    const partitions = (await (await context.host.metadata()).provide(OFFSETS_TOPIC))?.partitions;
    if (partitions === undefined) return undefined;
    return { topic: OFFSETS_TOPIC, partitions: [coordinatorPartition(group, partitions.length)] };
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    return undefined;
  }
}

/** From this version on, a producer gets a new epoch with each transaction (KIP-890). */
const NEW_EPOCH_FROM = 5;

const endTxnHandler = (coordinator: TransactionCoordinator) =>
  handler(endTxn, (context, request, answer) => {
    const { transactionalId, producerId, producerEpoch, committed } = request;
    const shard = coordinator.shardOf(context, transactionalId);
    if (typeof shard === 'string') {
      answer({ errorCode: errorNumber(shard) });
      return;
    }
    const transactionVersion = context.version >= NEW_EPOCH_FROM ? 2 : 0;
    shard.finish(
      transactionalId,
      { producerId, producerEpoch },
      committed,
      transactionVersion,
      context.nowMs(),
      ({ error, ...identity }) =>
        answer({ errorCode: errorNumber(fencingError(error, context.version, 2)), ...identity }),
    );
  });

/** After these errors, the marker is in the log and may still be committed. */
const UNDECIDED: readonly ErrorCode[] = ['REQUEST_TIMED_OUT', 'NOT_ENOUGH_REPLICAS_AFTER_APPEND'];

/**
 * Ends transactions in partitions that this broker leads, when their coordinator asks for it. Answers once
 * all markers are committed.
 */
export const writeTxnMarkersHandler = (onOffsetsMarker: MarkerCallback) =>
  handler(writeTxnMarkers, (context, { markers }, answer) => {
    let unanswered = 1;
    const finish = (): void => {
      if (--unanswered === 0) answer({ markers: results });
    };
    const results = markers.map(({ producerId, topics, transactionResult: isCommit, ...rest }) => ({
      producerId,
      topics: topics.map(({ name, partitionIndexes }) => {
        const partitions = partitionIndexes.map((partitionIndex) => {
          const result = { partitionIndex, errorCode: 0 };
          unanswered++;
          const replica = context.host.replicaOf(name, partitionIndex);
          endTransaction(context, onOffsetsMarker, replica, producerId, { ...rest, isCommit }, (error) => {
            result.errorCode = errorNumber(error);
            finish();
          });
          return result;
        });
        return { name, partitions };
      }),
    }));
    finish();
  });

function endTransaction(
  { host }: RequestContext,
  onOffsetsMarker: MarkerCallback,
  replica: Replica | undefined,
  producerId: number,
  end: TransactionEnd,
  done: (error: ErrorCode) => void,
): void {
  if (replica === undefined) {
    done('UNKNOWN_TOPIC_OR_PARTITION');
    return;
  }
  if (!replica.isLeader) {
    done('NOT_LEADER_OR_FOLLOWER');
    return;
  }
  let verdict = 'next' as ReturnType<typeof checkMarker>;
  const failure = readLog(host, replica, ({ producers }) => {
    verdict = checkMarker(producers.get(producerId), end);
  });
  if (failure !== 'NONE') done(failure);
  else if (verdict === 'repeated') replica.whenCommitted(done);
  else if (verdict !== 'next') done(verdict);
  else {
    const ended = (): void => {
      if (replica.info.topic === OFFSETS_TOPIC) onOffsetsMarker(replica.id, producerId, end.isCommit);
    };
    host.appendOwn(
      replica,
      encodeMarker(producerId, end.producerEpoch, end, host.clock.wallClock()),
      (error) => {
        if (error === 'NONE') ended();
        // The coordinator will ask again, and learn that the log has the marker.
        if (UNDECIDED.includes(error)) replica.whenCommitted((outcome) => outcome === 'NONE' && ended());
        done(error);
      },
    );
  }
}

const describeTransactionsHandler = (coordinator: TransactionCoordinator) =>
  handler(describeTransactions, (context, { transactionalIds }, answer) => {
    const transactionStates = transactionalIds.map((transactionalId) => {
      const refused = (error: ErrorCode) => ({ transactionalId, errorCode: errorNumber(error) });
      const shard = coordinator.shardOf(context, transactionalId);
      if (typeof shard === 'string') return refused(shard);
      const transaction = shard.get(transactionalId);
      if (transaction === undefined) return refused('TRANSACTIONAL_ID_NOT_FOUND');
      const { state, timeoutMs, startedAtMs, producerId, producerEpoch, topics } = transaction;
      return {
        transactionalId,
        transactionState: state,
        transactionTimeoutMs: timeoutMs,
        transactionStartTimeMs: context.host.steadyClock.toWall(startedAtMs),
        producerId,
        producerEpoch,
        topics: topics.map(({ topic, partitions }) => ({ topic, partitions: [...partitions] })),
      };
    });
    answer({ transactionStates });
  });

/** Version 2 can filter ids by a pattern, whose syntax JavaScript does not have. */
const LIST_TRANSACTIONS_MAX = 1;

/** Lists the transactional ids that this broker coordinates. */
const listTransactionsHandler = (coordinator: TransactionCoordinator) =>
  handler(
    listTransactions,
    (context, { stateFilters, producerIdFilters, durationFilter }, answer) => {
      const shards = coordinator.allShards();
      if (typeof shards === 'string') {
        answer({ errorCode: errorNumber(shards) });
        return;
      }
      const nowMs = context.nowMs();
      const isWanted = ({ state, producerId, startedAtMs }: Transaction): boolean =>
        (stateFilters.length === 0 || stateFilters.includes(state)) &&
        (producerIdFilters.length === 0 || producerIdFilters.includes(producerId)) &&
        (durationFilter < 0 || (startedAtMs >= 0 && nowMs - startedAtMs > durationFilter));
      const states: readonly string[] = TRANSACTION_STATES;
      answer({
        unknownStateFilters: stateFilters.filter((state) => !states.includes(state)),
        transactionStates: shards.flatMap((shard) =>
          [...shard.transactions()]
            .filter(([, transaction]) => isWanted(transaction))
            .map(([transactionalId, { producerId, state }]) => ({
              transactionalId,
              producerId,
              transactionState: state,
            })),
        ),
      });
    },
    LIST_TRANSACTIONS_MAX,
  );
