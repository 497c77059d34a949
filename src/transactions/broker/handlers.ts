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
import type { MessageOf } from '../../rpc/protocol/schema/message.ts';
import type { Partially } from '../../rpc/protocol/schema/types.ts';
import { type PartitionsOfTopic, TRANSACTION_STATES, type TransactionMetadata } from '../core/transaction.ts';
import type { AddingProducer } from '../core/transaction-shard.ts';
import {
  addOffsetsToTxn,
  addPartitionsToTxn,
  describeTransactions,
  endTxn,
  initProducerId,
  listTransactions,
  writeTxnMarkers,
} from '../protocol/transactions.ts';
import { syncCommitted } from './sync-committed.ts';
import type { TransactionCoordinator } from './transaction-coordinator.ts';

/** Called when a transaction marker is committed in a partition of __consumer_offsets. */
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

/** Version 6 is not served: it can keep a transaction open when its producer restarts (KIP-939). */
const MAX_INIT_PRODUCER_ID_VERSION = 5;

/**
 * Gives a producer its producer id and epoch. Without a transactional id, the producer always gets a new producer id.
 * With a transactional id, the previous producer of that id is fenced, and its open transaction is aborted.
 */
const initProducerIdHandler = (coordinator: TransactionCoordinator) =>
  handler(
    initProducerId,
    (context, { transactionalId, transactionTimeoutMs, producerId, producerEpoch }, respond) => {
      const reject = (error: ErrorCode): void =>
        respond({ errorCode: errorNumber(error), producerId: -1, producerEpoch: -1 });
      if (transactionalId === null) {
        const allocated = context.broker.metadata().then(async (metadata) => {
          const producer = await metadata.newProducer();
          recordPrincipal(coordinator, context, producer.producerId);
          return producer;
        });
        allocated.then(respond).catch((error) => {
          // Clients retry after this error.
          if (error instanceof TidemarkError) reject('COORDINATOR_NOT_AVAILABLE');
          else context.onError(error);
        });
        return;
      }
      const shard = coordinator.shardOf(context, transactionalId);
      if (typeof shard === 'string') return reject(shard);
      const expected = producerId < 0 ? undefined : { producerId, producerEpoch };
      shard.initialize(
        transactionalId,
        expected,
        transactionTimeoutMs,
        context.nowMs(),
        ({ error, ...identity }) =>
          respond({ errorCode: errorNumber(fencingError(error, context.version, 4)), ...identity }),
      );
    },
    MAX_INIT_PRODUCER_ID_VERSION,
  );

const MAX_CACHED_PRINCIPALS = 10_000;

function recordPrincipal(
  { principals }: TransactionCoordinator,
  { client }: RequestContext,
  producerId: number,
): void {
  const { principal } = client as Partial<RemoteClient>;
  if (principal === undefined) return;
  // A Map iterates in insertion order.
  const [oldest] = principals.keys();
  if (principals.size >= MAX_CACHED_PRINCIPALS) principals.delete(oldest);
  principals.set(producerId, principal);
}

/** Replaces PRODUCER_FENCED for request versions before `since`, which do not know it. */
function fencingError(error: ErrorCode, version: number, since: number): ErrorCode {
  return error === 'PRODUCER_FENCED' && version < since ? 'INVALID_PRODUCER_EPOCH' : error;
}

/** Whether the request came through the TCP listener. Only such requests have `cluster` set. */
function isOverTcp({ cluster }: RequestContext): boolean {
  return cluster !== undefined;
}

type ErrorOfPartition = (topic: string, partition: number) => ErrorCode;

interface NamedPartitions {
  readonly name: string;
  readonly partitions: readonly number[];
}

/**
 * Adds the partitions that a producer is about to write to. Since version 4, only brokers send this request,
 * on behalf of producers (KIP-890).
 */
const addPartitionsToTxnHandler = (coordinator: TransactionCoordinator) =>
  handler(addPartitionsToTxn, (context, request, respond) =>
    (context.version < 4 ? addForProducer : addForBroker)(coordinator, context, request, respond),
  );

type AddPartitionsRequest = MessageOf<typeof addPartitionsToTxn.request>;
type AddPartitionsResponse = Partially<MessageOf<typeof addPartitionsToTxn.response>>;

function addForProducer(
  coordinator: TransactionCoordinator,
  context: RequestContext,
  request: AddPartitionsRequest,
  respond: (response: AddPartitionsResponse) => void,
): void {
  const { v3AndBelowTopics: topics, v3AndBelowTransactionalId: transactionalId } = request;
  const producer = {
    producerId: request.v3AndBelowProducerId,
    producerEpoch: request.v3AndBelowProducerEpoch,
    isOverTcp: isOverTcp(context),
  };
  add(coordinator, context, transactionalId, producer, topics, (errorOf) => {
    const translated: ErrorOfPartition = (...partition) =>
      fencingError(errorOf(...partition), context.version, 2);
    respond({ resultsByTopicV3AndBelow: resultsOf(topics, translated) });
  });
}

function addForBroker(
  coordinator: TransactionCoordinator,
  context: RequestContext,
  { transactions }: AddPartitionsRequest,
  respond: (response: AddPartitionsResponse) => void,
): void {
  const results: { transactionalId: string; topicResults: ReturnType<typeof resultsOf> }[] = [];
  let pending = transactions.length + 1;
  const finish = (): void => {
    if (--pending === 0) respond({ resultsByTransaction: results });
  };
  for (const [index, { transactionalId, verifyOnly, topics, ...producer }] of transactions.entries()) {
    const complete = (errorOf: ErrorOfPartition): void => {
      results[index] = { transactionalId, topicResults: resultsOf(topics, errorOf) };
      finish();
    };
    const shard = coordinator.shardOf(context, transactionalId);
    if (verifyOnly && typeof shard !== 'string')
      complete((topic, partition) =>
        shard.verify(transactionalId, producer, { topic, partitions: [partition] }),
      );
    // A broker adds partitions only on behalf of producers that connect over TCP.
    else add(coordinator, context, transactionalId, { isOverTcp: true, ...producer }, topics, complete);
  }
  finish();
}

/** Adds the partitions to the producer's transaction. If any partition does not exist, none is added. */
function add(
  coordinator: TransactionCoordinator,
  context: RequestContext,
  transactionalId: string,
  producer: AddingProducer,
  topics: readonly NamedPartitions[],
  complete: (errorOf: ErrorOfPartition) => void,
): void {
  const completeAll = (error: ErrorCode): void => complete(() => error);
  const proceed = (unknown: ReadonlySet<string>): void => {
    if (unknown.size > 0) {
      complete((topic, partition) =>
        unknown.has(`${partition} ${topic}`) ? 'UNKNOWN_TOPIC_OR_PARTITION' : 'OPERATION_NOT_ATTEMPTED',
      );
      return;
    }
    const shard = coordinator.shardOf(context, transactionalId);
    const added = topics.map(({ name: topic, partitions }) => ({ topic, partitions }));
    if (typeof shard === 'string') completeAll(shard);
    else shard.add(transactionalId, producer, added, context.nowMs(), completeAll);
  };
  findUnknownPartitions(context, topics)
    .then(proceed, () => completeAll('COORDINATOR_NOT_AVAILABLE'))
    .catch(context.onError);
}

function resultsOf(topics: readonly NamedPartitions[], errorOf: ErrorOfPartition) {
  return topics.map(({ name, partitions }) => ({
    name,
    resultsByPartition: partitions.map((partitionIndex) => ({
      partitionIndex,
      partitionErrorCode: errorNumber(errorOf(name, partitionIndex)),
    })),
  }));
}

/**
 * Returns the partitions that are missing from the metadata. It is not enough that this broker has a replica: while a
 * topic is being created, it may not be in the metadata yet, and writeMarkers() would skip it as deleted.
 */
async function findUnknownPartitions(
  context: RequestContext,
  topics: readonly NamedPartitions[],
): Promise<ReadonlySet<string>> {
  const unknown = new Set<string>();
  const metadata = await context.broker.metadata();
  for (const { name, partitions } of topics) {
    const known = (await metadata.find(name, Math.max(...partitions)))?.partitions ?? [];
    for (const partition of partitions)
      if (known[partition] === undefined) unknown.add(`${partition} ${name}`);
  }
  return unknown;
}

/** Adds the partition that stores a group's offsets, before the producer commits offsets there. */
const addOffsetsToTxnHandler = (coordinator: TransactionCoordinator) =>
  handler(addOffsetsToTxn, (context, request, respond) => {
    const { transactionalId, producerId, producerEpoch, groupId } = request;
    const producer = { producerId, producerEpoch, isOverTcp: isOverTcp(context) };
    const complete = (error: ErrorCode): void =>
      respond({ errorCode: errorNumber(fencingError(error, context.version, 2)) });
    const proceed = (topic: PartitionsOfTopic | undefined): void => {
      const shard = coordinator.shardOf(context, transactionalId);
      if (typeof shard === 'string') complete(shard);
      else if (topic === undefined) complete('COORDINATOR_NOT_AVAILABLE');
      else shard.add(transactionalId, producer, [topic], context.nowMs(), complete);
    };
    offsetsPartitionOf(context, groupId).then(proceed).catch(context.onError);
  });

/**
 * Returns the partition of __consumer_offsets that stores a group, or undefined if the topic cannot be
 * created now.
 */
export async function offsetsPartitionOf(
  context: RequestContext,
  group: string,
): Promise<PartitionsOfTopic | undefined> {
  try {
    const partitions = (await (await context.broker.metadata()).findOrCreate(OFFSETS_TOPIC))?.partitions;
    if (partitions === undefined) return undefined;
    return { topic: OFFSETS_TOPIC, partitions: [coordinatorPartition(group, partitions.length)] };
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    return undefined;
  }
}

/** Since this version, a producer gets a new epoch with each transaction (KIP-890). */
const EPOCH_BUMP_VERSION = 5;

const endTxnHandler = (coordinator: TransactionCoordinator) =>
  handler(endTxn, (context, request, respond) => {
    const { transactionalId, producerId, producerEpoch, committed } = request;
    const shard = coordinator.shardOf(context, transactionalId);
    if (typeof shard === 'string') return respond({ errorCode: errorNumber(shard) });
    const transactionVersion = context.version >= EPOCH_BUMP_VERSION ? 2 : 0;
    shard.finish(
      transactionalId,
      { producerId, producerEpoch },
      committed,
      transactionVersion,
      context.nowMs(),
      ({ error, ...identity }) =>
        respond({ errorCode: errorNumber(fencingError(error, context.version, 2)), ...identity }),
    );
  });

/** After these errors, the marker is in the log and may still be committed. */
const INDETERMINATE_ERRORS: readonly ErrorCode[] = ['REQUEST_TIMED_OUT', 'NOT_ENOUGH_REPLICAS_AFTER_APPEND'];

/**
 * Writes a coordinator's markers to partitions that this broker leads. Responds once all markers are committed, and the
 * abort markers and repeated markers are synced.
 */
export const writeTxnMarkersHandler = (onOffsetsMarker: MarkerCallback) =>
  handler(writeTxnMarkers, (context, { markers }, respond) => {
    let pending = 1;
    const finish = (): void => {
      if (--pending === 0) respond({ markers: results });
    };
    const results = markers.map(({ producerId, topics, transactionResult: isCommit, ...rest }) => ({
      producerId,
      topics: topics.map(({ name, partitionIndexes }) => {
        const partitions = partitionIndexes.map((partitionIndex) => {
          const result = { partitionIndex, errorCode: 0 };
          pending++;
          const replica = context.broker.replicaOf(name, partitionIndex);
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
  { broker }: RequestContext,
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
  let result = 'next' as ReturnType<typeof checkMarker>;
  let { isCommit } = end;
  const failure = readLog(broker, replica, ({ producers }) => {
    result = checkMarker(producers.get(producerId), end);
    // Commit only if the open transaction has the epoch just before the marker's. Otherwise it is an earlier
    // transaction that a power failure left open, and the marker aborts it.
    if (end.transactionVersion >= 2 && producers.transactionStart(producerId) !== -1)
      isCommit &&= producers.hasOpenTransaction(producerId, end.producerEpoch - 1);
  });
  // Sync an abort marker before confirming it. If the marker were lost in a power failure, the producer's next commit
  // would include the aborted records. Sync a repeated commit marker too, because it may have been written as an abort.
  const needsSync = !isCommit || result === 'repeated';
  const confirm = (error: ErrorCode): void => {
    if (error !== 'NONE' || !needsSync) done(error);
    else syncCommitted(broker, replica, (isSynced) => done(isSynced ? 'NONE' : 'NOT_LEADER_OR_FOLLOWER'));
  };
  if (failure !== 'NONE') done(failure);
  else if (result === 'repeated') replica.whenCommitted(confirm);
  else if (result !== 'next') done(result);
  else {
    const onCommitted = (): void => {
      if (replica.info.topic === OFFSETS_TOPIC) onOffsetsMarker(replica.id, producerId, isCommit);
    };
    broker.appendOwn(
      replica,
      encodeMarker(producerId, end.producerEpoch, { ...end, isCommit }, broker.clock.wallClock()),
      (error) => {
        if (error === 'NONE') onCommitted();
        // The marker may still be committed, so keep waiting for that. The coordinator's retry may be recognized as
        // 'repeated', which does not call onCommitted().
        if (INDETERMINATE_ERRORS.includes(error))
          replica.whenCommitted((outcome) => outcome === 'NONE' && onCommitted());
        confirm(error);
      },
    );
  }
}

const describeTransactionsHandler = (coordinator: TransactionCoordinator) =>
  handler(describeTransactions, (context, { transactionalIds }, respond) => {
    const transactionStates = transactionalIds.map((transactionalId) => {
      const rejected = (error: ErrorCode) => ({ transactionalId, errorCode: errorNumber(error) });
      const shard = coordinator.shardOf(context, transactionalId);
      if (typeof shard === 'string') return rejected(shard);
      const transaction = shard.get(transactionalId);
      if (transaction === undefined) return rejected('TRANSACTIONAL_ID_NOT_FOUND');
      const { state, timeoutMs, startedAtMs, producerId, producerEpoch, topics } = transaction;
      return {
        transactionalId,
        transactionState: state,
        transactionTimeoutMs: timeoutMs,
        transactionStartTimeMs: context.broker.steadyClock.toWall(startedAtMs),
        producerId,
        producerEpoch,
        topics: topics.map(({ topic, partitions }) => ({ topic, partitions: [...partitions] })),
      };
    });
    respond({ transactionStates });
  });

/** Version 2 is not served: it filters ids by a pattern whose syntax JavaScript does not have. */
const MAX_LIST_TRANSACTIONS_VERSION = 1;

/** Lists the transactional ids that this broker coordinates. */
const listTransactionsHandler = (coordinator: TransactionCoordinator) =>
  handler(
    listTransactions,
    (context, { stateFilters, producerIdFilters, durationFilter }, respond) => {
      const shards = coordinator.allShards(context.client.coordinatorPartition);
      if (typeof shards === 'string') return respond({ errorCode: errorNumber(shards) });
      const nowMs = context.nowMs();
      const matchesFilters = ({ state, producerId, startedAtMs }: TransactionMetadata): boolean =>
        (stateFilters.length === 0 || stateFilters.includes(state)) &&
        (producerIdFilters.length === 0 || producerIdFilters.includes(producerId)) &&
        (durationFilter < 0 || (startedAtMs >= 0 && nowMs - startedAtMs > durationFilter));
      const states: readonly string[] = TRANSACTION_STATES;
      respond({
        unknownStateFilters: stateFilters.filter((state) => !states.includes(state)),
        transactionStates: shards.flatMap((shard) =>
          [...shard.transactions()]
            .filter(([, transaction]) => matchesFilters(transaction))
            .map(([transactionalId, { producerId, state }]) => ({
              transactionalId,
              producerId,
              transactionState: state,
            })),
        ),
      });
    },
    MAX_LIST_TRANSACTIONS_VERSION,
  );
