import { readLog } from '../../../engine/broker/api/fetch.ts';
import type { LogServices } from '../../../engine/broker/api/log-services.ts';
import { isCompacted } from '../../../engine/common/config.ts';
import { type ErrorCode, errorNumber } from '../../../engine/common/errors.ts';
import { isInternalTopic } from '../../../engine/core/coordinator-partition.ts';
import { ANY_EPOCH } from '../../../engine/core/replication/partition-leader.ts';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  isTransactional,
  readAttributes,
  readFormat,
  readMaxTimestamp,
  readProducerEpoch,
  readProducerId,
} from '../../../engine/log/batch/record-batch.ts';
import { handler, type RemoteContext } from '../../../rpc/broker/context.ts';
import type { TransactionCoordinator } from '../../../transactions/broker/transaction-coordinator.ts';
import { produce } from '../../protocol/records.ts';
import type { ConnectionContext } from '../connection.ts';
import type { BatchChecks, RequestBatch } from './batch-checks.ts';
import { recordsWithoutKey } from './invalid-records.ts';
import { currentLeaderOf, endpointsOf, partitionIdOf } from './metadata.ts';

/** The format of record batches. Clients before Kafka 0.11 write message sets, which have format 0 or 1. */
const BATCH_FORMAT = 2;
/** From this version on, a response can say why a batch was rejected, and for which of its records (KIP-467). */
const RECORD_ERRORS_FROM = 8;
/** From this version on, clients know TRANSACTION_ABORTABLE. */
const ABORTABLE_FROM = 11;
/** From this version on, the leader adds partitions to transactions for the producer (KIP-890). */
const ADDS_PARTITIONS_FROM = 12;
/** Since this version requests name topics by their ids. */
const TOPIC_IDS_FROM = 13;

interface PartitionResponse {
  readonly index: number;
  errorCode: number;
  baseOffset: number;
  logAppendTimeMs: number;
  logStartOffset: number;
  errorMessage: string | null;
  recordErrors?: readonly { readonly batchIndex: number; readonly batchIndexErrorMessage: string }[];
  currentLeader?: ReturnType<typeof currentLeaderOf>;
}

interface TransactionalBatch {
  readonly transactionalId: string | null;
  /** The partition id. */
  readonly id: number;
  readonly topic: string;
  readonly index: number;
  readonly records: Uint8Array;
}

interface TopicResponse {
  readonly name: string;
  readonly topicId: string;
  readonly partitionResponses: readonly PartitionResponse[];
}

/** Appends one batch to each partition. Partitions succeed or fail independently. */
export const produceHandler = (transactions: TransactionCoordinator, checks: BatchChecks) =>
  handler(produce, (context: ConnectionContext, { acks, timeoutMs, transactionalId, topicData }, respond) => {
    const { broker, version } = context;
    let pending = 1;
    let responses: readonly TopicResponse[] = [];
    const leaders: number[] = [];
    const finish = (): void => {
      if (--pending > 0 || acks === 0) return;
      respond({ responses, nodeEndpoints: leaders.length === 0 ? [] : endpointsOf(context, leaders) });
    };
    if (acks === 0) context.skipResponse();
    const batches: RequestBatch[] = [];
    responses = topicData.map(({ name, topicId, partitionData }) => {
      const topic = version < TOPIC_IDS_FROM ? name : (context.cluster.topicById(topicId)?.name ?? '');
      const partitionResponses = partitionData.map(({ index, records }): PartitionResponse => {
        const response: PartitionResponse = {
          index,
          errorCode: 0,
          baseOffset: -1,
          logAppendTimeMs: -1,
          logStartOffset: -1,
          errorMessage: null,
        };
        pending++;
        const done = (error: ErrorCode, baseOffset = -1, id = -1): void => {
          response.errorCode = errorNumber(error);
          response.baseOffset = baseOffset;
          response.logAppendTimeMs = appendTimeOf(broker, id, baseOffset);
          if (error !== 'NONE') response.currentLeader = currentLeaderOf(context, topic, index, error);
          if (response.currentLeader !== undefined) leaders.push(response.currentLeader.leaderId);
          response.logStartOffset = broker.replicas[id]?.log.logStart ?? -1;
          finish();
        };
        const serve = (records: Uint8Array | null, withoutKey?: number): void => {
          const id = partitionIdOf(context, topic, index) ?? -1;
          const rejection = validate(transactions, context, topic, records);
          // With acks 0, only a disconnect makes the client refresh its metadata.
          const isLost = acks === 0 && (rejection !== 'NONE' || broker.replicas[id]?.isLeader !== true);
          if (isLost) context.client.end();
          else if (rejection !== 'NONE') done(rejection, -1, id);
          else if (records !== null) {
            const { length } = records;
            const { decompressed } = context;
            const append = (bytes: Uint8Array): void =>
              broker.produce(
                {
                  partitionId: id,
                  epoch: ANY_EPOCH,
                  acks,
                  timeoutMs,
                  bytes,
                  at: 0,
                  length,
                  decompressed,
                  withoutKey,
                },
                (error, baseOffset) => {
                  if (error !== 'NONE') explain(context, response, error, id, bytes);
                  done(error, baseOffset, id);
                },
              );
            const batch: TransactionalBatch = { transactionalId, id, topic, index, records };
            if (!isTransactional(readAttributes(records, 0))) append(records);
            else
              appendAfterVerification(transactions, context, batch, append, (error) => done(error, -1, id));
          }
        };
        const postpone = (): void => (acks === 0 ? context.client.end() : done('REQUEST_TIMED_OUT'));
        batches.push({ topic, index, records, serve, postpone });
        return response;
      });
      return { name, topicId, partitionResponses };
    });
    checks.serve(context, batches);
    finish();
  });

/** Names the records for which a batch was rejected. That error is raised at once, so `batch` is still valid. */
function explain(
  { broker, version, decompressed }: RemoteContext,
  response: PartitionResponse,
  error: ErrorCode,
  partitionId: number,
  batch: Uint8Array,
): void {
  const config = broker.replicas[partitionId]?.config;
  if (version < RECORD_ERRORS_FROM || config === undefined) return;
  if (error !== 'INVALID_RECORD' || !isCompacted(config)) return;
  const indexes = recordsWithoutKey(batch, decompressed);
  response.errorMessage =
    indexes.length === 0
      ? 'The batch cannot be decoded, or has a record without a key, which a compacted topic needs.'
      : 'The batch was rejected, because the topic is compacted and not every record has a key.';
  response.recordErrors = indexes.map((batchIndex) => ({
    batchIndex,
    batchIndexErrorMessage: 'The record has no key, which a compacted topic needs.',
  }));
}

/** Returns why the client may not write these records, regardless of the partition's state. */
function validate(
  transactions: TransactionCoordinator,
  { client, version }: RemoteContext,
  topic: string,
  records: Uint8Array | null,
): ErrorCode {
  if (version >= TOPIC_IDS_FROM && topic === '') return 'UNKNOWN_TOPIC_ID';
  // Only brokers write these. A client could otherwise change the offsets of all groups.
  if (isInternalTopic(topic)) return 'INVALID_TOPIC_EXCEPTION';
  if (records === null || records.length === 0) return 'INVALID_RECORD';
  const owner =
    records.length < BATCH_HEADER_BYTES ? undefined : transactions.principals.get(readProducerId(records, 0));
  if (owner !== undefined && owner !== client.principal) return 'INVALID_PRODUCER_ID_MAPPING';
  if (readFormat(records, 0) < BATCH_FORMAT) return 'UNSUPPORTED_FOR_MESSAGE_FORMAT';
  // Reject bytes after the batch. After CORRUPT_MESSAGE, clients would retry forever.
  return batchBytes(records, 0) < records.length ? 'INVALID_RECORD' : 'NONE';
}

/**
 * Appends a batch once the coordinator has confirmed that it belongs to its transaction, or rejects it. Later
 * batches of the same producer queue behind it and get the same result, so that none overtakes it.
 */
function appendAfterVerification(
  transactions: TransactionCoordinator,
  context: RemoteContext,
  batch: TransactionalBatch,
  append: (records: Uint8Array) => void,
  reject: (error: ErrorCode) => void,
): void {
  const { waitingBatches } = transactions;
  const { id, transactionalId, records } = batch;
  const key = `${id} ${readProducerId(records, 0)} ${readProducerEpoch(records, 0)} ${transactionalId}`;
  const before = waitingBatches.get(key);
  if (before === undefined && !needsVerification(transactions, context, batch)) {
    append(records);
    return;
  }
  // The request's memory is reused as soon as the handler returns.
  const copy = Uint8Array.from(records);
  const admit = async (): Promise<ErrorCode> => {
    try {
      const error = await (before ?? joinTransaction(transactions, context, batch));
      if (error === 'NONE') append(copy);
      else reject(error);
      return error;
    } finally {
      if (waitingBatches.get(key) === admitted) waitingBatches.delete(key);
    }
  };
  const admitted = admit();
  waitingBatches.set(key, admitted);
  admitted.catch(context.onError);
}

/**
 * Whether the coordinator must verify the batch. It verifies the first batch that a transaction writes to
 * this partition, and any batch whose producer may belong to another client. Producer ids are no secret: the
 * client is authorized for its transactional id, and only the coordinator knows which producer belongs to
 * that id.
 */
function needsVerification(
  transactions: TransactionCoordinator,
  { broker }: RemoteContext,
  { transactionalId, id, records }: TransactionalBatch,
): boolean {
  const replica = broker.replicas[id];
  // The append will reject the batch.
  if (replica?.isLeader !== true) return false;
  const producerId = readProducerId(records, 0);
  if (transactionalId === null || transactions.ownerOf(producerId) !== transactionalId) return true;
  let startsTransaction = false;
  const epoch = readProducerEpoch(records, 0);
  readLog(broker, replica, ({ producers }) => {
    startsTransaction = !producers.hasOpenTransaction(producerId, epoch);
  });
  return startsTransaction;
}

/**
 * Asks the coordinator whether the partition belongs to the producer's transaction. Newer producers leave it
 * to the leader to add the partition (KIP-890). Without this check, a batch that arrives after the end of its
 * transaction would start a hanging transaction. The coordinator's response arrives before any later marker,
 * and the batch is appended at once, so no marker can overtake it.
 */
async function joinTransaction(
  transactions: TransactionCoordinator,
  { version }: RemoteContext,
  { transactionalId, topic, index, records }: TransactionalBatch,
): Promise<ErrorCode> {
  if (transactionalId === null) return 'INVALID_TXN_STATE';
  const producer = { producerId: readProducerId(records, 0), producerEpoch: readProducerEpoch(records, 0) };
  const shouldAdd = version >= ADDS_PARTITIONS_FROM;
  const error = await transactions.join(
    transactionalId,
    producer,
    [{ topic, partitions: [index] }],
    shouldAdd,
  );
  switch (error) {
    case 'PRODUCER_FENCED':
      return 'INVALID_PRODUCER_EPOCH';
    case 'TRANSACTION_ABORTABLE':
      return version >= ABORTABLE_FROM ? error : 'INVALID_TXN_STATE';
    case 'CONCURRENT_TRANSACTIONS':
    case 'COORDINATOR_LOAD_IN_PROGRESS':
    case 'COORDINATOR_NOT_AVAILABLE':
    case 'NOT_COORDINATOR':
      // Producers retry after this error.
      return 'NOT_ENOUGH_REPLICAS';
    default:
      return error;
  }
}

/** Returns when the broker appended the batch if the topic uses LogAppendTime, otherwise -1. */
function appendTimeOf(broker: LogServices, partitionId: number, baseOffset: number): number {
  const replica = broker.replicas[partitionId];
  let time = -1;
  if (baseOffset < 0 || replica?.config['message.timestamp.type'] !== 'LogAppendTime') return time;
  readLog(broker, replica, (log) => {
    const batch = baseOffset < log.logStart ? undefined : log.read(baseOffset, 1, log.written);
    if (batch !== undefined) time = readMaxTimestamp(batch.bytes, batch.from);
  });
  return time;
}
