import { isCompacted } from '../../common/config.ts';
import { CATCH_UP_BYTES, MOVE_BYTES_PER_NEW_BYTE, MOVE_RESPONSE_BYTES } from '../../common/limits.ts';
import type { EpochEnd, Extent, PartitionLog, ReplicaFetchSettings } from '../../common/types.ts';
import type { LogResponse } from '../../core/replication/partition-follower.ts';
import {
  handleReplicaFetch,
  isEpochMismatch,
  type ReplicaFetch,
  type ReplicaFetchResponse,
} from '../../core/replication/partition-leader.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { isFillerOrHole } from '../../log/batch/empty-batch.ts';
import { batchBytes, nextOffset, readBaseOffset, readLeaderEpoch } from '../../log/batch/record-batch.ts';
import type { Port } from '../../platform/ports.ts';
import type { BrokerContext } from '../broker-services.ts';
import type { PeerRequest, PeerResponse } from '../peer-messages.ts';
import type { ReadAhead } from '../storage/read-ahead.ts';
import type { Peers } from './peers.ts';
import type { TailRing } from './tail-ring.ts';

/** A follower's request to a leader. */
export interface CatchUpRequest {
  readonly type: 'request';
  readonly partitions: readonly ReplicaFetch[];
  /** Whether replicas outside the ISR may rejoin the ring once they have the whole log. */
  readonly mayRejoin: boolean;
  /** Whether the follower is under heavy load. */
  readonly hasHeavyLoad: boolean;
  /** The buffer of an earlier response, which the leader reuses. Writing to newly allocated memory is much slower. */
  readonly memory?: ArrayBuffer | undefined;
}

export interface CatchUpResult extends LogResponse {
  readonly id: number;
  /** Whole batches from the follower's LEO on, if there are any and they fit into the response. */
  readonly bytes?: Uint8Array<ArrayBuffer> | undefined;
  /** The offset after these batches. */
  readonly end?: number;
  /**
   * The position in the leader's ring at which the follower continues. Set only if this response brings the follower to
   * the end of the log, and the follower may rejoin the ring.
   */
  readonly ringPosition?: number | undefined;
}

export interface CatchUpResponse {
  readonly type: 'response';
  readonly results: readonly CatchUpResult[];
}

/**
 * Tells a leader that a follower has processed `count` results that told it to rejoin the ring. From now on, the leader
 * can rely on the follower's cursor to see how far behind the follower is.
 */
export interface Joined {
  readonly type: 'joined';
  readonly count: number;
}

/** Tells a follower that a leader has deleted records, so that it advances its log starts. */
export interface LogStartMoved {
  readonly type: 'log-start-moved';
}

export type PortMessage =
  | CatchUpRequest
  | CatchUpResponse
  | Joined
  | LogStartMoved
  | PeerRequest
  | PeerResponse;

/**
 * How long a busy leader pauses between two responses to a follower outside the ISR, to leave CPU time to producers. In
 * measurements on two cores, longer pauses hardly helped producers, because the follower took longer to catch up. With
 * 11 ms, the follower never caught up.
 */
const PAUSE_MS = 1;

/** A follower's request, and the size limit of its response. */
interface PendingFetch {
  readonly request: CatchUpRequest;
  readonly responseBytes: number;
  /** How many bytes this broker had appended as a leader when the request arrived. */
  readonly appendedBytes: number;
}

interface LastResponse {
  /** The end of this broker's ring at the time of the response. */
  position: number;
  /** Until this time, a response to a follower that no commit waits for may be delayed. */
  untilMs: number;
}

interface FetchServerOptions {
  readonly peers: Peers;
  readonly ring: TailRing;
  readonly readAhead: ReadAhead;
  readonly settings: ReplicaFetchSettings;
  /** Whether the broker loop has work to do. */
  hasWork(): boolean;
}

/** Serves the followers that fetch from this leader's logs. */
export class FetchServer {
  readonly #context: BrokerContext;
  readonly #options: FetchServerOptions;
  /** Keyed by follower id. */
  readonly #lastResponses = new Map<number, LastResponse>();
  /** The latest request of each follower, by follower id. */
  readonly #requests = new Map<number, PendingFetch>();
  /** An unused response buffer, for the next request that does not bring a buffer of its own. */
  #spare: ArrayBuffer | undefined;

  constructor(context: BrokerContext, options: FetchServerOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** Forgets a follower whose port was closed, and drops its delayed requests. */
  remove(follower: number): void {
    this.#lastResponses.delete(follower);
    this.#requests.delete(follower);
  }

  /** Serves a follower's fetch request, once its batches can be read without waiting for the device. */
  serve(peer: number, port: Port, request: CatchUpRequest): void {
    const { readAhead, settings, ring } = this.#options;
    const plan = () =>
      request.partitions.map(({ id, leo, maxBytes = settings.maxBytes }) => ({
        replica: this.#context.replicas[id],
        offset: leo,
        maxBytes: Math.min(maxBytes, settings.maxBytes),
      }));
    const responseBytes = Math.min(settings.responseMaxBytes, this.#moveLimit(peer, request));
    const fetch = { request, responseBytes, appendedBytes: ring.appendedBytes };
    this.#requests.set(peer, fetch);
    const cached = readAhead.prepare(plan, responseBytes);
    if (cached === undefined) this.#serveCached(peer, port, fetch);
    else void cached.then(() => this.#serveCached(peer, port, fetch));
  }

  /**
   * Returns the size limit for a response that serves only replicas which a move is adding. Other responses have no
   * such limit. Neither has a move that small responses would slow down too much: a throttled move, which would miss
   * its rate, and a move from or to a broker under heavy load, where each round trip waits long.
   */
  #moveLimit(peer: number, { partitions, hasHeavyLoad }: CatchUpRequest): number {
    const isMove = partitions.every(({ id, maxBytes }) => {
      const replica = this.#context.replicas[id];
      return maxBytes === undefined && replica?.info.adding?.includes(peer) && !replica.isAwaited(peer);
    });
    if (!isMove || hasHeavyLoad || this.#context.hasHeavyLoad()) return Number.POSITIVE_INFINITY;
    const { appendedBytes } = this.#options.ring;
    const newBytes = appendedBytes - (this.#requests.get(peer)?.appendedBytes ?? appendedBytes);
    return MOVE_RESPONSE_BYTES + MOVE_BYTES_PER_NEW_BYTE * newBytes;
  }

  /**
   * If commits wait for this follower, the response is immediate. Otherwise a leader that is busy with producers may
   * delay the response by up to PAUSE_MS.
   */
  #serveCached(peer: number, port: Port, fetch: PendingFetch): void {
    // While the request was waiting, the follower may have stopped, or sent another after a network partition.
    if (this.#requests.get(peer) !== fetch) return;
    const { clock, replicas } = this.#context;
    const { position } = this.#options.ring;
    const last = this.#lastResponses.get(peer) ?? { position, untilMs: 0 };
    this.#lastResponses.set(peer, last);
    const isUrgent = fetch.request.partitions.some(({ id }) => replicas[id]?.isAwaited(peer) === true);
    const pauseMs = last.untilMs - clock.nowMs();
    if (!isUrgent && pauseMs > 0 && this.#options.hasWork()) {
      clock.schedule(pauseMs, () => this.#serveCached(peer, port, fetch));
      return;
    }
    this.#respond(peer, port, fetch);
    const hasProducers = position !== last.position;
    last.untilMs = hasProducers ? clock.nowMs() + PAUSE_MS : 0;
    last.position = position;
  }

  #respond(peer: number, port: Port, { request, responseBytes }: PendingFetch): void {
    const memory = request.memory ?? this.#spare ?? new ArrayBuffer(CATCH_UP_BYTES);
    if (memory === this.#spare) this.#spare = undefined;
    const target = new Uint8Array(memory);
    const results: CatchUpResult[] = [];
    const { maxBytes } = this.#options.settings;
    let used = 0;
    for (const fetch of request.partitions) {
      const limit = Math.min(fetch.maxBytes ?? maxBytes, maxBytes, responseBytes - used);
      const result = this.#read(peer, fetch, target.subarray(used), limit, request.mayRejoin);
      if (result.ringPosition !== undefined) this.#options.peers.expectRejoin(peer, result.ringPosition);
      results.push(result);
      this.#countRejection(result.error);
      used += result.bytes?.length ?? 0;
    }
    if (used === 0) this.#spare = memory;
    port.postMessage({ type: 'response', results } satisfies CatchUpResponse, used === 0 ? [] : [memory]);
  }

  #read(
    peer: number,
    fetch: ReplicaFetch,
    target: Uint8Array<ArrayBuffer>,
    maxBytes: number,
    mayRejoin: boolean,
  ): CatchUpResult {
    const { id, epoch, leo } = fetch;
    const replica = this.#context.replicas[id];
    const response = { id, epoch, leo, ...handleReplicaFetch(replica, fetch) };
    const hasNoCommonEpoch = response.epochEnd?.epoch === -1;
    const startsOver = hasNoCommonEpoch || cannotContinue(fetch, response);
    if (replica === undefined || (response.error !== 'NONE' && !startsOver)) return response;
    const { log } = replica;
    let copy: LogCopy;
    try {
      // A follower that has to restart its log begins at the base offset of the leader's first batch, which may be
      // below the log start.
      const start = startsOver && !keepsLogEnd(replica, peer, fetch) ? firstBatchOf(log) : leo;
      if (leo !== start || hasNoCommonEpoch)
        return {
          ...response,
          error: hasNoCommonEpoch ? 'DIVERGED' : 'OFFSET_OUT_OF_RANGE',
          logStart: start,
          producers: log.producers.snapshotAt(start),
        };
      copy = copyFrom(log, leo, target, maxBytes, fetch.wasCorrupt);
      const epochEnd = startOfSplitBatch(replica, peer, leo, copy);
      if (epochEnd !== undefined) return { ...response, error: 'DIVERGED', epochEnd, isSplitBatch: true };
    } catch (error) {
      this.#context.handleReadError(replica, error);
      return { ...response, error: 'NOT_READABLE' };
    }
    const { bytes, end } = copy;
    // If nothing can be committed without this follower, it rejoins the ring even if `mayRejoin` is false.
    const isNeeded = replica.isAwaited(peer) || !replica.hasMinIsr;
    // If the response reaches the log end, all later batches are in the ring from this position on.
    const ringPosition = end === log.leo && (mayRejoin || isNeeded) ? this.#options.ring.position : undefined;
    return { ...response, error: 'NONE', bytes, end, ringPosition };
  }

  #countRejection(error: CatchUpResult['error']): void {
    // DIVERGED is a normal response: it is how followers find their truncation point.
    if (error === 'NONE' || error === 'DIVERGED') return;
    const { metrics } = this.#context;
    metrics.count('replicaFetchesRejected');
    if (isEpochMismatch(error)) metrics.count('replicaFetchesFenced');
  }
}

/** Whether a follower has to restart its log at the leader's first batch, although the two logs have not diverged. */
function cannotContinue(
  { leo, lastEpoch }: ReplicaFetch,
  { error, logStart }: ReplicaFetchResponse,
): boolean {
  if (error !== 'NONE' && error !== 'OFFSET_OUT_OF_RANGE') return false;
  // An empty log must start where the leader's first batch starts. Its LEO may lie in the middle of that batch.
  const isEmpty = lastEpoch === -1;
  return isEmpty || leo < logStart;
}

/**
 * Whether a follower with an empty log continues from its log end, although this leader's log starts earlier.
 *
 * Deletions and retention can empty a follower's log before the leader's. If that follower is in sync or eligible, its
 * log end must not go down: it could be elected at that moment, and would give out committed offsets again. Such a
 * follower shares the leader's history, so it lacks only records that were to be deleted.
 */
function keepsLogEnd(replica: Replica, peer: number, { leo, lastEpoch }: ReplicaFetch): boolean {
  const { log, info } = replica;
  const mayLead = replica.isAwaited(peer) || info.eligible?.includes(peer) === true;
  if (!mayLead || lastEpoch !== -1 || leo <= log.logStart || leo > log.leo) return false;
  // After a power failure, the leader may have another batch that spans this offset. The follower could not append it.
  const next = log.read(leo, 1, log.written);
  return (
    next === undefined ||
    readBaseOffset(next.bytes, next.from) === leo ||
    isFillerOrHole(next.bytes, next.from)
  );
}

/**
 * Returns the base offset of the batch that contains the log start. A deletion may end in the middle of a
 * batch.
 */
function firstBatchOf(log: PartitionLog): number {
  const { logStart } = log;
  const first = log.read(logStart, 1, log.written);
  return first === undefined ? logStart : Math.min(logStart, readBaseOffset(first.bytes, first.from));
}

/**
 * Returns the point to which a follower must truncate if its log ends in the middle of one of this leader's batches,
 * and otherwise undefined. That happens if compaction split the batch at an earlier leader, and the follower received
 * only the first part.
 */
function startOfSplitBatch(
  replica: Replica,
  peer: number,
  leo: number,
  { bytes }: LogCopy,
): EpochEnd | undefined {
  if (bytes === undefined || !isCompacted(replica.config) || replica.isAwaited(peer)) return undefined;
  const endOffset = readBaseOffset(bytes, 0);
  const isSplit = Math.max(endOffset, replica.log.logStart) < leo && !isFillerOrHole(bytes, 0);
  if (!isSplit) return undefined;
  // The follower will discard its part of the batch, which may be the only intact copy. So verify the leader's copy
  // first: this read throws if the batch is corrupt.
  replica.log.read(leo, 1, replica.log.written, true);
  return { epoch: readLeaderEpoch(bytes, 0), endOffset };
}

interface LogCopy {
  readonly bytes: Uint8Array<ArrayBuffer> | undefined;
  /** The offset after these batches. */
  readonly end: number;
}

/** Copies about `maxBytes` of whole batches from `offset` on, normally into `target`. */
function copyFrom(
  log: PartitionLog,
  offset: number,
  target: Uint8Array<ArrayBuffer>,
  maxBytes: number,
  verifyCrc?: boolean,
): LogCopy {
  const limit = Math.min(target.length, maxBytes);
  let length = 0;
  let next = offset;
  while (length < limit && next < log.written) {
    // A read returns at least one whole batch, which may not fit into the remaining space. A batch that is larger than
    // any response buffer gets a buffer of its own.
    const firstBytes = log.batchBytesAt(next);
    const isOversized = length === 0 && firstBytes > CATCH_UP_BYTES;
    if (firstBytes > target.length - length && !isOversized) break;
    const extent = log.read(next, limit - length, log.written, verifyCrc);
    if (extent === undefined) break;
    const { bytes, from, to } = extent;
    if (isOversized) return { bytes: new Uint8Array(bytes.subarray(from, to)), end: endOf(extent) };
    target.set(bytes.subarray(from, to), length);
    length += to - from;
    next = endOf(extent);
  }
  return { bytes: length === 0 ? undefined : target.subarray(0, length), end: next };
}

/** Returns the offset after an extent's last batch. */
function endOf({ bytes, from, to }: Extent): number {
  let next = 0;
  for (let at = from; at < to; at += batchBytes(bytes, at)) next = nextOffset(bytes, at);
  return next;
}
