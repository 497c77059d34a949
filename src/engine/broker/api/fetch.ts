import type { ErrorCode } from '../../common/errors.ts';
import { MAX_READ_BYTES } from '../../common/limits.ts';
import type {
  AbortedRecords,
  Extent,
  Isolation,
  PartitionLog,
  TimestampedOffset,
} from '../../common/types.ts';
import { ANY_EPOCH, isEpochMismatch, leadershipError } from '../../core/replication/partition-leader.ts';
import type { Replica } from '../../core/replication/replica.ts';
import {
  batchBytes,
  copyBytes,
  isControl,
  isTransactional,
  nextOffset,
  readAttributes,
  readProducerId,
  readRecordCount,
} from '../../log/batch/record-batch.ts';
import { unstamp } from '../../log/batch/stamp.ts';
import {
  type FetchResponse,
  type ListOffsetsRequest,
  type ListOffsetsResponse,
  type PartitionFetch,
  TIMESTAMP,
} from '../../shared/client-requests.ts';
import type { FetchClient, LogServices } from './log-services.ts';

const NO_BYTES = new Uint8Array(0);
const NONE_ABORTED: readonly AbortedRecords[] = [];
/** Limits on how much one call of findRecords() reads, so that it does not block the broker for long. */
const MAX_FIND_BATCHES = 256;
const MAX_FIND_BYTES = 4 << 20;

/** A partition of a fetch that is ready to be read with readRecords(). */
export interface FetchedPartition {
  readonly request: PartitionFetch;
  readonly replica: Replica | undefined;
  error: ErrorCode;
}

/**
 * Handles a fetch request. Calls `respond` once, possibly synchronously: as soon as a partition has records or an
 * error, or else after `waitMs`. If the connection closes first, it cancels the fetch through `client.waits`.
 * `responseBytes` is the limit for all partitions together.
 */
export function fetch(
  broker: LogServices,
  client: FetchClient,
  requests: readonly PartitionFetch[],
  waitMs: number,
  respond: (partitions: readonly FetchedPartition[]) => void,
  responseBytes = MAX_READ_BYTES,
): void {
  const partitions = requests.map((request) => validateFetch(broker, request));
  const isReady = partitions.some((partition) => partition.error !== 'NONE' || hasRecords(broker, partition));
  if (isReady || waitMs <= 0) respondWhenCached(broker, client, partitions, responseBytes, respond);
  else waitForRecords(broker, client, partitions, waitMs, respond);
}

/** Calls `respond` once the records can be read without waiting for the device. */
function respondWhenCached(
  broker: LogServices,
  client: FetchClient,
  partitions: readonly FetchedPartition[],
  responseBytes: number,
  respond: (partitions: readonly FetchedPartition[]) => void,
): void {
  const plan = () =>
    partitions.flatMap(({ replica, request, error }) => (error === 'NONE' ? { replica, ...request } : []));
  const cached = broker.readAhead.prepare(plan, responseBytes);
  if (cached === undefined) {
    respond(partitions);
    return;
  }
  let isCancelled = false;
  const cancel = (): void => {
    isCancelled = true;
    client.waits.delete(cancel);
  };
  client.waits.add(cancel);
  cached
    .then(() => {
      if (isCancelled) return;
      cancel();
      // The partitions may have been deleted, moved or truncated meanwhile.
      respond(partitions.map((each) => (each.error === 'NONE' ? validateFetch(broker, each.request) : each)));
      client.flush();
    })
    .catch((error) => broker.handleRequestError('Fetch', error));
}

interface RecordReadOptions {
  readonly maxBytes: number;
  readonly verifiesCrc?: boolean;
  /** Allocates a buffer for a copy of the records. The batches in the copy get their plain CRCs back (see stamp.ts). */
  readonly allocate?: (bytes: number) => Buffer;
}

/**
 * Reads the records of one partition. Without `allocate`, the returned bytes point into the log's memory, and are valid
 * only until this broker next reads or writes any log. The caller must then copy them immediately, and call unstamp()
 * on the copy.
 */
export function readRecords(
  broker: LogServices,
  { request, replica, error }: FetchedPartition,
  options: RecordReadOptions = request,
): FetchResponse {
  let extent: Extent | undefined;
  let aborted = NONE_ABORTED;
  let end = replica?.hwm ?? -1;
  let errorCode = error;
  if (replica !== undefined && error === 'NONE') {
    const { offset, isolation } = request;
    errorCode = readLog(broker, replica, (log) => {
      end = readableEnd(replica, isolation);
      if (offset < log.logStart) return;
      if (isolation === 'read_uncommitted') extent = readExtent(log, offset, end, options);
      else ({ extent, aborted } = readCommitted(log, offset, end, options));
    });
    // The requested records may have been deleted since the request was validated. Report that as an error, or the
    // client would silently skip to the new log start.
    const { logStart } = replica.log;
    if (offset < logStart && (broker.onDeletedOffset(replica, offset) ?? offset) < logStart)
      errorCode = 'OFFSET_OUT_OF_RANGE';
  }
  return {
    error: errorCode,
    hwm: end,
    logStart: replica?.log.logStart ?? -1,
    aborted,
    bytes: extent?.bytes ?? NO_BYTES,
    from: extent?.from ?? 0,
    to: extent?.to ?? 0,
  };
}

/**
 * Adds the records of a fetch response to the replica's traffic counters. readRecords() does not count them, because
 * the same records may be read several times before their response fits into the channel.
 *
 * Returns the number of empty batches, which saves the caller another pass over the batches.
 */
export function countServed(
  replica: Replica | undefined,
  { bytes, from, to }: Pick<FetchResponse, 'bytes' | 'from' | 'to'>,
): number {
  if (replica === undefined) return 0;
  replica.traffic.bytesOut += to - from;
  let emptyBatches = 0;
  for (let at = from; at < to; at += batchBytes(bytes, at)) {
    const records = readRecordCount(bytes, at);
    replica.traffic.recordsOut += records;
    if (records === 0) emptyBatches++;
  }
  return emptyBatches;
}

function readExtent(
  log: PartitionLog,
  offset: number,
  end: number,
  options: RecordReadOptions,
): Extent | undefined {
  const extent = log.read(offset, options.maxBytes, end, options.verifiesCrc);
  if (extent === undefined || options.allocate === undefined) return extent;
  const bytes = options.allocate(extent.to - extent.from);
  copyBytes(bytes, 0, extent.bytes.subarray(extent.from, extent.to));
  unstamp(bytes, 0, bytes.length, log.stampSeed);
  return { bytes, from: 0, to: bytes.length };
}

/** Reads records below the last stable offset, and lists the aborted transactions among those records. */
function readCommitted(
  log: PartitionLog,
  offset: number,
  stableEnd: number,
  options: RecordReadOptions,
): { readonly extent: Extent | undefined; readonly aborted: readonly AbortedRecords[] } {
  const extent = readExtent(log, offset, stableEnd, options);
  if (extent === undefined) return { extent, aborted: NONE_ABORTED };
  const { producers, to } = transactionsIn(extent);
  if (producers.size === 0) return { extent, aborted: NONE_ABORTED };
  const aborted = log.producers.aborted(offset, to).filter(({ producerId }) => producers.has(producerId));
  if (options.allocate !== undefined) return { extent, aborted };
  // The lookup may have reused the read buffer, so read the records again.
  return { extent: readExtent(log, offset, to, options), aborted };
}

/**
 * Returns the offset up to which a client may read: the HWM, or the last stable offset. Throws if the log
 * cannot be read.
 */
function readableEnd({ log, hwm }: Replica, isolation: Isolation): number {
  if (isolation === 'read_uncommitted') return hwm;
  // The last stable offset may be below the log start, if the first records of a long transaction were
  // deleted.
  return Math.max(Math.min(log.logStart, hwm), log.producers.stableEnd(hwm));
}

/**
 * Returns the offset up to which a fetch may read this partition. If the log cannot be read, returns the HWM and leaves
 * it to the next read to report the error.
 */
export function endOfRecords(broker: LogServices, { request, replica }: FetchedPartition): number {
  let end = replica?.hwm ?? 0;
  if (replica === undefined || request.isolation === 'read_uncommitted') return end;
  readLog(broker, replica, () => {
    end = readableEnd(replica, request.isolation);
  });
  return end;
}

function hasRecords(broker: LogServices, partition: FetchedPartition): boolean {
  return endOfRecords(broker, partition) > partition.request.offset;
}

/**
 * Searches from each position for a record that every consumer would receive. Transaction markers and the records of
 * aborted or open transactions do not count. If no record is found, a later search can continue at the returned offset.
 * The work per call is limited, so the results may cover only the first few positions.
 */
export function findRecords(
  broker: LogServices,
  positions: readonly { partition: number; offset: number }[],
): { offset: number; isFound: boolean }[] {
  const results = [];
  let batches = 0;
  let bytes = 0;
  for (const { partition, offset } of positions) {
    // Start no further search once the call has reached a limit. A search that does start may read up to the full
    // limits, however much the earlier searches read.
    if (batches >= MAX_FIND_BATCHES || bytes >= MAX_FIND_BYTES) break;
    const [maxBatches, maxBytes] = [batches + MAX_FIND_BATCHES, bytes + MAX_FIND_BYTES];
    const result = { offset, isFound: false };
    results.push(result);
    const replica = broker.replicas[partition];
    if (replica?.state !== 'online') continue;
    readLog(broker, replica, (log) => {
      const end = readableEnd(replica, 'read_committed');
      while (batches < maxBatches && bytes < maxBytes) {
        const batch = log.read(Math.max(result.offset, log.logStart), 1, end);
        if (batch === undefined) return;
        batches++;
        bytes += batch.to - batch.from;
        const next = nextOffset(batch.bytes, batch.from);
        result.isFound = isDelivered(log, batch, next);
        if (result.isFound) return;
        result.offset = next;
      }
    });
  }
  return results;
}

/** Whether a batch below the last stable offset has records for consumers. It may overwrite the read buffer. */
function isDelivered(log: PartitionLog, { bytes, from }: Extent, next: number): boolean {
  const attributes = readAttributes(bytes, from);
  if (isControl(attributes) || readRecordCount(bytes, from) === 0) return false;
  if (!isTransactional(attributes)) return true;
  const producer = readProducerId(bytes, from);
  return !log.producers.aborted(next - 1, next).some(({ producerId }) => producerId === producer);
}

/** Returns the producer ids of an extent's transactional batches, and the offset after the extent's last batch. */
function transactionsIn({ bytes, from, to }: Extent): { producers: Set<number>; to: number } {
  const producers = new Set<number>();
  let next = 0;
  for (let at = from; at < to; at += batchBytes(bytes, at)) {
    const attributes = readAttributes(bytes, at);
    if (isTransactional(attributes) && !isControl(attributes)) producers.add(readProducerId(bytes, at));
    next = nextOffset(bytes, at);
  }
  return { producers, to: next };
}

export function validateFetch(broker: LogServices, request: PartitionFetch): FetchedPartition {
  const replica = broker.replicas[request.partitionId];
  const { offset } = request;
  let error = validateReader(broker, request);
  if (error === 'NONE' && replica !== undefined) {
    const { log, hwm } = replica;
    const later = offset < log.logStart ? broker.onDeletedOffset(replica, offset) : undefined;
    if (later !== undefined) return validateFetch(broker, { ...request, offset: later });
    // An offset above this replica's HWM is not an error, because the client may have seen a higher HWM at another
    // replica.
    if (offset < log.logStart || offset > Math.max(hwm, log.leo)) error = 'OFFSET_OUT_OF_RANGE';
  }
  if (error !== 'NONE') countRejectedRead(broker, error);
  return { request, replica, error };
}

/**
 * Returns an error if this broker may not serve the reader. A follower serves only clients that accept any
 * replica.
 */
export function validateReader(
  broker: LogServices,
  { partitionId, epoch, fromAnyReplica }: Pick<PartitionFetch, 'partitionId' | 'epoch' | 'fromAnyReplica'>,
): ErrorCode {
  const replica = broker.replicas[partitionId];
  if (replica === undefined) return missingReplicaError(partitionId);
  broker.refreshHwm(replica);
  const error = leadershipError(replica, epoch === ANY_EPOCH ? replica.info.epoch : epoch);
  if (error !== 'NONE' && !(fromAnyReplica && error === 'NOT_LEADER_OR_FOLLOWER')) return error;
  return replica.state === 'online' ? 'NONE' : 'KAFKA_STORAGE_ERROR';
}

/**
 * Returns the error for a partition without a replica on this broker. A negative id means an unknown
 * partition.
 */
export function missingReplicaError(partitionId: number): ErrorCode {
  return partitionId < 0 ? 'UNKNOWN_TOPIC_OR_PARTITION' : 'NOT_LEADER_OR_FOLLOWER';
}

function countRejectedRead({ metrics }: LogServices, error: ErrorCode): void {
  metrics.count('readsRejected');
  if (isEpochMismatch(error)) metrics.count('requestsFenced');
}

/** Calls `read` with the log. Returns an error code if the disk fails or a segment is corrupt. */
export function readLog(broker: LogServices, replica: Replica, read: (log: PartitionLog) => void): ErrorCode {
  if (replica.state !== 'online') return 'KAFKA_STORAGE_ERROR';
  try {
    read(replica.log);
    return 'NONE';
  } catch (error) {
    return broker.handleReadError(replica, error);
  }
}

/** Starts a long poll. It ends when a partition has readable records or an error, or when `waitMs` expires. */
function waitForRecords(
  broker: LogServices,
  client: FetchClient,
  partitions: readonly FetchedPartition[],
  waitMs: number,
  respond: (partitions: readonly FetchedPartition[]) => void,
): void {
  const cleanups: (() => void)[] = [];
  const cancel = (): void => {
    for (const cleanup of cleanups) cleanup();
    client.waits.delete(cancel);
  };
  client.waits.add(cancel);
  const onTimeout = (): void => {
    cancel();
    for (const { replica } of partitions) broker.refreshHwm(replica as Replica);
    respond(partitions);
    // The broker loop sends buffered responses at the end of each iteration. This timer runs outside the loop, so it
    // has to send the response itself.
    client.flush();
  };
  cleanups.push(broker.clock.schedule(waitMs, onTimeout));
  for (const partition of partitions) {
    const replica = partition.replica as Replica;
    const read = {
      // A read_committed fetch also waits for the HWM to rise, because the last stable offset advances only then.
      offset: Math.max(partition.request.offset, replica.hwm),
      respond: (reason: ErrorCode) => {
        if (reason === 'NONE' && !hasRecords(broker, partition)) {
          read.offset = replica.hwm;
          return;
        }
        cancel();
        // A replica that no longer leads still serves clients that accept any replica.
        const isServed = reason === 'NOT_LEADER_OR_FOLLOWER' && partition.request.fromAnyReplica;
        partition.error = isServed ? 'NONE' : reason;
        respond(partitions);
      },
    };
    cleanups.push(() => replica.reads.delete(read));
    replica.reads.add(read);
    broker.watchHwm(replica);
  }
}

/** Handles ListOffsets: finds the offset for a timestamp, or the offset at which a leader epoch ended. */
export function listOffsets(broker: LogServices, request: ListOffsetsRequest): ListOffsetsResponse {
  const replica = broker.replicas[request.partitionId];
  let error = validateReader(broker, request);
  if (error !== 'NONE') countRejectedRead(broker, error);
  let found: TimestampedOffset | undefined;
  let hwm = replica?.hwm ?? -1;
  if (replica !== undefined && error === 'NONE') {
    error = readLog(broker, replica, (log) => {
      hwm = readableEnd(replica, request.isolation);
      found =
        request.endOfEpoch === undefined
          ? findOffset(log, hwm, request.timestamp)
          : { offset: log.endOfEpoch(request.endOfEpoch).endOffset, timestamp: -1 };
    });
  }
  const { offset, timestamp } = found ?? { offset: -1, timestamp: -1 };
  return { error, offset, timestamp, hwm };
}

function findOffset(log: PartitionLog, hwm: number, timestamp: number): TimestampedOffset | undefined {
  switch (timestamp) {
    case TIMESTAMP.latest:
      return { offset: hwm, timestamp: -1 };
    case TIMESTAMP.earliest:
    case TIMESTAMP.earliestLocal:
      return { offset: log.logStart, timestamp: -1 };
    case TIMESTAMP.largest:
      return findNewest(log, hwm);
    default:
      return timestamp < 0 ? undefined : log.offsetForTimestamp(timestamp, hwm);
  }
}

/** The maximum number of batches that one search for the largest timestamp decodes. */
const MAX_SEARCHED_BATCHES = 20;

/**
 * Finds the first committed record with the largest timestamp. If the log's largest timestamp belongs to an uncommitted
 * record, falls back to a binary search over time.
 */
function findNewest(log: PartitionLog, hwm: number): TimestampedOffset | undefined {
  const budget = { batches: MAX_SEARCHED_BATCHES };
  const last = log.offsetForTimestamp(log.maxTimestamp, hwm, budget);
  if (last !== undefined) return last;
  let newest = log.offsetForTimestamp(0, hwm, budget);
  let end = Number.MAX_SAFE_INTEGER;
  while (newest !== undefined && newest.timestamp < end) {
    const middle = newest.timestamp + Math.ceil((end - newest.timestamp) / 2);
    const later = log.offsetForTimestamp(middle, hwm, budget);
    if (later === undefined) end = middle - 1;
    else newest = later;
  }
  return newest;
}
