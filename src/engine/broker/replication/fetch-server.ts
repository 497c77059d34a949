import { CATCH_UP_BYTES } from '../../common/limits.ts';
import type { Extent, PartitionLog } from '../../common/types.ts';
import type { LogResponse as FetchAnswer } from '../../core/replication/partition-follower.ts';
import {
  handleReplicaFetch,
  isEpochMismatch,
  type ReplicaFetch,
} from '../../core/replication/partition-leader.ts';
import { batchBytes, nextOffset, readBaseOffset } from '../../log/batch/record-batch.ts';
import type { Port } from '../../platform/ports.ts';
import type { BrokerContext, BrokerHost } from '../broker-host.ts';
import type { PeerRequest, PeerResponse } from '../peer-messages.ts';
import type { Peers } from './peers.ts';
import type { TailRing } from './tail-ring.ts';

/** A follower's request to a leader. */
export interface LogRequest {
  readonly type: 'request';
  readonly partitions: readonly ReplicaFetch[];
  /** Whether replicas outside the ISR may return to the ring once they have the whole log. */
  readonly mayRejoin: boolean;
  /** The buffer of an earlier answer, to be reused: touching new memory costs more than copying into it. */
  readonly memory?: ArrayBuffer | undefined;
}

export interface LogResult extends FetchAnswer {
  readonly id: number;
  /** Whole batches from the follower's LEO on, if there are any and the answer has room. */
  readonly bytes?: Uint8Array<ArrayBuffer> | undefined;
  /** The offset after these batches. */
  readonly end?: number;
  /** Set if the follower then has the whole log. Later batches are in the ring from here on. */
  readonly ringPosition?: number | undefined;
}

export interface LogAnswer {
  readonly type: 'answer';
  readonly results: readonly LogResult[];
}

/**
 * A follower's message that it reads the ring again for `count` partitions. Its cursor protects its place
 * there.
 */
export interface Joined {
  readonly type: 'joined';
  readonly count: number;
}

/**
 * A leader's message that it has deleted records. The receiver's logs have to begin where their leaders' logs
 * do.
 */
export interface LogStartMoved {
  readonly type: 'log-start-moved';
}

export type Message = LogRequest | LogAnswer | Joined | LogStartMoved | PeerRequest | PeerResponse;

/**
 * How long a busy leader pauses between two answers to a follower that is in no ISR. This leaves processor
 * time to producers. Longer pauses gained producers hardly anything on two cores, because the follower took
 * longer to catch up. With 11 ms it never did.
 */
const REST_MS = 1;

/** The last answer to a follower. */
interface Served {
  /** Where this broker's ring ended at that moment. */
  readonly position: number;
  /** Until this time the follower may have to wait, unless it is urgent. */
  readonly untilMs: number;
}

/** The calls that a FetchServer makes to its broker. */
export interface FetchServerHost extends Pick<BrokerHost, 'readFailed'> {
  readonly peers: Peers;
  readonly ring: Pick<TailRing, 'position'>;
  /** Whether a pass would find something to do. */
  hasWork(): boolean;
}

/** Answers followers that read this broker's logs, as the leader of their partitions. */
export class FetchServer {
  readonly #context: BrokerContext;
  readonly #host: FetchServerHost;
  /** Maps a follower to its port. The caller replaces the port of a follower that restarts. */
  readonly #ports: ReadonlyMap<number, Port>;
  /** Maps a follower to its last answer. */
  readonly #served = new Map<number, Served>();
  /** A buffer for followers that sent none back. */
  #spare: ArrayBuffer | undefined;

  constructor(context: BrokerContext, host: FetchServerHost, ports: ReadonlyMap<number, Port>) {
    this.#context = context;
    this.#host = host;
    this.#ports = ports;
  }

  forget(follower: number): void {
    this.#served.delete(follower);
  }

  /** Answers at once if a commit waits for this follower. Otherwise busy producers go first for a moment. */
  serve(peer: number, port: Port, request: LogRequest): void {
    const { clock } = this.#context;
    const startedMs = clock.nowMs();
    const isUrgent = request.partitions.some(
      ({ id }) => this.#context.replicas[id]?.isAwaited(peer) === true,
    );
    const restMs = (this.#served.get(peer)?.untilMs ?? 0) - startedMs;
    if (!isUrgent && restMs > 0 && this.#host.hasWork()) {
      clock.schedule(restMs, () => {
        if (this.#ports.get(peer) === port) this.serve(peer, port, request);
      });
      return;
    }
    const position = this.#host.ring.position;
    const last = this.#served.get(peer);
    const isLoaded = last !== undefined && position !== last.position;
    this.#answer(peer, port, request);
    this.#served.set(peer, { position, untilMs: isLoaded ? clock.nowMs() + REST_MS : 0 });
  }

  #answer(peer: number, port: Port, request: LogRequest): void {
    const memory = request.memory ?? this.#spare ?? new ArrayBuffer(CATCH_UP_BYTES);
    if (memory === this.#spare) this.#spare = undefined;
    const room = new Uint8Array(memory);
    const results: LogResult[] = [];
    let used = 0;
    for (const fetch of request.partitions) {
      const result = this.#read(peer, fetch, room.subarray(used), request.mayRejoin);
      if (result.ringPosition !== undefined) this.#host.peers.expectRejoin(peer, result.ringPosition);
      results.push(result);
      this.#countRejection(result.error);
      used += result.bytes?.length ?? 0;
    }
    if (used === 0) this.#spare = memory;
    port.postMessage({ type: 'answer', results } satisfies LogAnswer, used === 0 ? [] : [memory]);
  }

  #read(peer: number, fetch: ReplicaFetch, room: Uint8Array<ArrayBuffer>, mayRejoin: boolean): LogResult {
    const { id, epoch, leo, maxBytes = CATCH_UP_BYTES } = fetch;
    const replica = this.#context.replicas[id];
    const answer = { id, epoch, leo, ...handleReplicaFetch(replica, fetch) };
    const isOutside = answer.error === 'OFFSET_OUT_OF_RANGE';
    // An empty log starts over too, because its end may lie in the middle of this log's first batch.
    const startsOver =
      (isOutside && leo < answer.logStart) ||
      ((isOutside || answer.error === 'NONE') && fetch.lastEpoch === -1);
    if (replica === undefined || (answer.error !== 'NONE' && !startsOver)) return answer;
    const { log } = replica;
    let copy: LogCopy;
    try {
      // A log that starts over gets the whole first batch.
      const begin = startsOver ? firstBatchOf(log) : leo;
      if (leo !== begin)
        return {
          ...answer,
          error: 'OFFSET_OUT_OF_RANGE',
          logStart: begin,
          producers: log.producers.snapshotAt(begin),
        };
      copy = copyFrom(log, leo, room, maxBytes, fetch.wasCorrupt);
    } catch (error) {
      this.#host.readFailed(replica, error);
      return { ...answer, error: 'NOT_READABLE' };
    }
    const { bytes, end } = copy;
    // Producers wait for a replica if nothing can be committed without it.
    const isNeeded = replica.isAwaited(peer) || !replica.hasMinIsr;
    // If the answer reaches the end of the leader's log, everything later is in the ring from here on.
    const ringPosition = end === log.leo && (mayRejoin || isNeeded) ? this.#host.ring.position : undefined;
    return { ...answer, error: 'NONE', bytes, end, ringPosition };
  }

  #countRejection(error: LogResult['error']): void {
    // Divergence is a normal answer: followers ask where their logs diverge.
    if (error === 'NONE' || error === 'DIVERGED') return;
    const { metrics } = this.#context;
    metrics.count('replicaFetchesRejected');
    if (isEpochMismatch(error)) metrics.count('replicaFetchesFenced');
  }
}

/**
 * Returns where the batch begins that contains the log's start. A deletion may end in the middle of a batch.
 */
function firstBatchOf(log: PartitionLog): number {
  const { logStart } = log;
  const first = log.read(logStart, 1, log.written);
  return first === undefined ? logStart : Math.min(logStart, readBaseOffset(first.bytes, first.from));
}

interface LogCopy {
  readonly bytes: Uint8Array<ArrayBuffer> | undefined;
  /** The offset after these batches. */
  readonly end: number;
}

/** Copies whole batches from `offset` on: about `maxBytes`, and no more than `room` holds. */
function copyFrom(
  log: PartitionLog,
  offset: number,
  room: Uint8Array<ArrayBuffer>,
  maxBytes: number,
  isChecked?: boolean,
): LogCopy {
  const least = Math.min(room.length, maxBytes);
  let length = 0;
  let next = offset;
  while (length < least && next < log.written) {
    const extent = log.read(next, least - length, log.written, isChecked);
    if (extent === undefined) break;
    const { bytes, from, to } = extent;
    // A batch that no answer has room for gets memory of its own.
    if (length === 0 && to - from > CATCH_UP_BYTES)
      return { bytes: new Uint8Array(bytes.subarray(from, to)), end: endOf(extent) };
    // A read returns at least one whole batch, which may be larger than the room that is left.
    if (to - from > room.length - length) break;
    room.set(bytes.subarray(from, to), length);
    length += to - from;
    next = endOf(extent);
  }
  return { bytes: length === 0 ? undefined : room.subarray(0, length), end: next };
}

/** Returns the offset after an extent's last batch. */
function endOf({ bytes, from, to }: Extent): number {
  let next = 0;
  for (let at = from; at < to; at += batchBytes(bytes, at)) next = nextOffset(bytes, at);
  return next;
}
