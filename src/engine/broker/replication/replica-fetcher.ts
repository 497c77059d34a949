import { CATCH_UP_BYTES, MAX_DROPPED_SEGMENTS, SHORT_LOG_BYTES } from '../../common/limits.ts';
import {
  handleFetchResponse,
  replicaFetchOf,
  retryAfterMs,
} from '../../core/replication/partition-follower.ts';
import type { ReplicaFetch } from '../../core/replication/partition-leader.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { isFillerOrHole, shortenEmptyBatch } from '../../log/batch/empty-batch.ts';
import { batchBytes, checkBatch, nextOffset, readBaseOffset } from '../../log/batch/record-batch.ts';
import { matchesStampedCrc } from '../../log/batch/stamp.ts';
import type { Port } from '../../platform/ports.ts';
import type { BrokerContext } from '../broker-services.ts';
import { segmentLogOf } from '../storage/replica-loader.ts';
import type { CatchUpRequest, CatchUpResponse, CatchUpResult, Joined } from './fetch-server.ts';
import type { Peers } from './peers.ts';

/** In one request, a throttled replica fetches as many bytes as its rate allows in this period. */
const THROTTLE_WINDOW_MS = 100;
/** The fetch interval of a replica that has the whole log, but may not rejoin the ring yet. */
const HELD_BACK_INTERVAL_MS = 25;
/**
 * The longest time for which replicas outside the ISR put off rejoining a ring. They normally wait until this broker
 * has nearly caught up with all its leaders, because a leader slows its producers down to the pace of the followers
 * that read its ring.
 */
const MAX_REJOIN_WAIT_MS = 10_000;
/**
 * The maximum number of partitions in one request. Listing more would not help, because a response has limited space.
 */
const MAX_PARTITIONS_PER_FETCH = 64;

/** What a follower may have to wait for before it truncates or restarts a log. See LogManager. */
export interface FollowerCheckpoints {
  writeLoweredCheckpoints(): Promise<boolean>;
  followStart(replica: Replica, leaderStart: number): Promise<boolean>;
}

/** A broker's fetchers, and what they share. */
export class ReplicaFetchers {
  readonly byLeader = new Map<number, ReplicaFetcher>();
  readonly #context: BrokerContext;
  /** When `isBehind` last became true. */
  #behindSinceMs = 0;
  /**
   * How many bytes the throttled replicas together have fetched beyond what their rate allows. Storing bytes instead of
   * a waiting time lets a higher rate take effect immediately.
   */
  #debt = { atMs: 0, bytes: 0 };

  constructor(context: BrokerContext) {
    this.#context = context;
  }

  /** Whether any fetcher has not yet reached the end of its leader's logs. */
  get isBehind(): boolean {
    for (const fetcher of this.byLeader.values()) if (fetcher.isBehind) return true;
    return false;
  }

  /** Call this before a replica is added to a fetcher. */
  onFallingBehind(): void {
    if (!this.isBehind) this.#behindSinceMs = this.#context.clock.nowMs();
  }

  /**
   * Whether this fetcher's replicas outside the ISR may rejoin the ring. The replicas of a restarted broker do not wait
   * for a fetcher that serves only a move, which can take long.
   */
  mayRejoin(fetcher: ReplicaFetcher): boolean {
    const holdsBack = (other: ReplicaFetcher): boolean => other.isBehind && (fetcher.isMove || !other.isMove);
    const isOverdue = this.#context.clock.nowMs() - this.#behindSinceMs >= MAX_REJOIN_WAIT_MS;
    return isOverdue || ![...this.byLeader.values()].some(holdsBack);
  }

  /** Counts the bytes that a throttled replica has fetched. `rate` is its limit in bytes per second. */
  chargeThrottle(rate: number, bytes: number): void {
    this.#debt = { atMs: this.#context.clock.nowMs(), bytes: this.#owedBytes(rate) + bytes };
  }

  /** How long a replica with this rate has to wait before it fetches again. */
  throttleDelayMs(rate: number): number {
    return (this.#owedBytes(rate) / rate) * 1_000;
  }

  #owedBytes(rate: number): number {
    return Math.max(0, this.#debt.bytes - ((this.#context.clock.nowMs() - this.#debt.atMs) * rate) / 1_000);
  }
}

/**
 *   idle       there is nothing to fetch, or the leader cannot be reached
 *   fetching   a request is in flight, or a part of its response is still to be handled
 *   waiting    a timer sends the next request: after a response without progress, or because of a throttle
 */
type FetcherState =
  | { readonly name: 'idle' | 'fetching' }
  | { readonly name: 'waiting'; readonly cancelTimer: () => void };

/**
 * What to do with a fetch result: retry later ('wait'), do nothing more ('done', or 'truncated' if a long log was
 * truncated), or append it to the replica.
 */
type NextAction =
  | 'wait'
  | 'done'
  | 'truncated'
  | { readonly replica: Replica; readonly result: CatchUpResult };

/** Each replica's LEO once the current response is appended. Undefined leaves the replica out of the next request. */
type NextLeos = Map<Replica, number | undefined>;

/**
 * Catches up replicas that cannot continue from their leader's ring. It fetches from that leader's logs until they can
 * rejoin the ring. One request is in flight at a time, and its response is limited in bytes.
 */
export class ReplicaFetcher {
  readonly #leader: number;
  readonly #context: BrokerContext;
  readonly #group: ReplicaFetchers;
  readonly #peers: Peers;
  readonly #checkpoints: FollowerCheckpoints;
  #state: FetcherState = { name: 'idle' };
  #port: Port | undefined;
  /** The replicas to fetch for. Each request takes replicas from the front, and its response moves them to the back. */
  readonly #replicas = new Set<Replica>();
  /**
   * The replicas that are temporarily left out of requests. Each maps to a function that keeps it from being added
   * again.
   */
  readonly #suspended = new Map<Replica, () => void>();
  /** Maps a replica to its number of consecutive responses with corrupt batches. */
  readonly #corruptResponses = new Map<Replica, number>();
  /** Whether the last response has reached the end of every log, and no replica was added since. */
  #hasReachedEnd = true;
  /** The number of consecutive responses without progress. */
  #failures = 0;
  /** The buffer of the last response. It goes back to the leader with the next request. */
  #buffer: ArrayBuffer | undefined;

  constructor(
    leader: number,
    context: BrokerContext,
    group: ReplicaFetchers,
    peers: Peers,
    checkpoints: FollowerCheckpoints,
  ) {
    this.#leader = leader;
    this.#context = context;
    this.#group = group;
    this.#peers = peers;
    this.#checkpoints = checkpoints;
  }

  get isFetching(): boolean {
    return this.#state.name === 'fetching';
  }

  get isBehind(): boolean {
    return !this.#hasReachedEnd && this.#replicas.size > 0;
  }

  /** Whether a move is adding all the replicas that this fetcher fetches for. */
  get isMove(): boolean {
    for (const { info, brokerId } of this.#replicas)
      if (info.adding?.includes(brokerId) !== true) return false;
    return true;
  }

  /** Abandons the request in flight and switches to `port`. Then sends a new request, if possible. */
  connect(port: Port | undefined): void {
    this.#port = port;
    this.#become({ name: 'idle' });
    this.request();
  }

  add(replica: Replica): void {
    this.#cancelReturn(replica);
    this.#group.onFallingBehind();
    this.#hasReachedEnd = false;
    this.#replicas.add(replica);
    this.request();
  }

  remove(replica: Replica): void {
    this.#cancelReturn(replica);
    this.#corruptResponses.delete(replica);
    this.#replicas.delete(replica);
  }

  /** Cancels all timers. The fetcher must not be used afterwards. */
  close(): void {
    for (const cancel of this.#suspended.values()) cancel();
    this.connect(undefined);
  }

  /** Sends the next request, unless one is in flight or there is nothing to fetch. */
  request(nextLeos?: NextLeos): void {
    for (const replica of this.#replicas) if (replica.state !== 'online') this.remove(replica);
    const port = this.#peers.isLinked(this.#leader) ? this.#port : undefined;
    if (this.isFetching || this.#replicas.size === 0 || port === undefined) return;
    let waitMs = THROTTLE_WINDOW_MS;
    const partitions: ReplicaFetch[] = [];
    for (const replica of this.#replicas) {
      const rate = throttleOf(replica);
      const leo = nextLeos?.has(replica) === true ? nextLeos.get(replica) : replica.log.leo;
      const delayMs = rate === undefined ? 0 : this.#group.throttleDelayMs(rate);
      waitMs = Math.min(waitMs, Math.ceil(delayMs));
      if (leo === undefined || delayMs > 0) continue;
      const maxBytes = rate === undefined ? undefined : Math.ceil((rate * THROTTLE_WINDOW_MS) / 1_000);
      const wasCorrupt = this.#corruptResponses.has(replica);
      partitions.push({ ...replicaFetchOf(replica), leo, maxBytes, wasCorrupt });
      if (partitions.length === MAX_PARTITIONS_PER_FETCH) break;
    }
    if (partitions.length === 0) {
      if (nextLeos === undefined) this.#requestAfter(waitMs);
      return;
    }
    this.#become({ name: 'fetching' });
    this.#context.metrics.count('catchUps');
    const memory = this.#buffer;
    this.#buffer = undefined;
    const [mayRejoin, hasHeavyLoad] = [this.#group.mayRejoin(this), this.#context.hasHeavyLoad()];
    const request: CatchUpRequest = { type: 'request', partitions, mayRejoin, hasHeavyLoad, memory };
    port.postMessage(request, memory === undefined ? [] : [memory]);
  }

  /**
   * Handles a response from the leader. This can happen in any state, because an abandoned request may still get one.
   */
  onResponse({ results }: CatchUpResponse): void {
    const wanted = Math.min(this.#replicas.size, MAX_PARTITIONS_PER_FETCH);
    this.#hasReachedEnd = results.length >= wanted && !results.some(hasMore);
    this.#handle(results);
  }

  /** Truncating a long log reads a segment, so the results that may truncate further logs are handled after a yield. */
  #handle(results: readonly CatchUpResult[]): void {
    this.#become({ name: 'idle' });
    const nextLeos: NextLeos = new Map();
    const outcomes: NextAction[] = [];
    const later: CatchUpResult[] = [];
    for (const result of results)
      if (result.error !== 'NONE' && outcomes.includes('truncated')) later.push(result);
      else outcomes.push(this.#apply(result, nextLeos));
    if (later.length > 0) void this.#handleAfterYield(later);
    // Send the next request first, so that the leader reads the next batches while this broker appends these.
    if ([...nextLeos.values()].some((leo) => leo !== undefined)) this.request(nextLeos);
    const corrupt = this.#write(outcomes.filter((outcome) => typeof outcome !== 'string'));
    const granted = results.filter(({ ringPosition }) => ringPosition !== undefined).length;
    if (granted > 0) this.#port?.postMessage({ type: 'joined', count: granted } satisfies Joined);
    const memory = results.find(({ bytes }) => bytes !== undefined)?.bytes?.buffer;
    if (memory?.byteLength === CATCH_UP_BYTES) this.#buffer = memory;
    for (const replica of corrupt) this.#backOff(replica);
    const madeProgress = outcomes.length === 0 || outcomes.some((outcome) => outcome !== 'wait');
    this.#failures = madeProgress ? 0 : this.#failures + 1;
    if (this.#group.isBehind && results.every(isHeldBack)) this.#requestAfter(HELD_BACK_INTERVAL_MS);
    else if (madeProgress) this.request();
    else this.#requestAfter(retryAfterMs(this.#failures));
  }

  async #handleAfterYield(results: readonly CatchUpResult[]): Promise<void> {
    const state = { name: 'fetching' } as const;
    this.#become(state);
    // Yield twice, because after a message the first yield ends before any timer has run.
    for (let yields = 0; yields < 2; yields++) await this.#context.clock.yieldToEventLoop();
    if (this.#state === state) this.#handle(results);
  }

  #become(state: FetcherState): void {
    if (this.#state.name === 'waiting') this.#state.cancelTimer();
    this.#state = state;
  }

  #requestAfter(delayMs: number): void {
    if (this.isFetching) return;
    const cancelTimer = this.#context.clock.schedule(delayMs, () => {
      this.#become({ name: 'idle' });
      this.request();
    });
    this.#become({ name: 'waiting', cancelTimer });
  }

  /**
   * Truncates or restarts a replica's log if the result requires it. Records in `nextLeos` the offset from which the
   * replica fetches next.
   */
  #apply(result: CatchUpResult, nextLeos: NextLeos): NextAction {
    const { replicas, logs } = this.#context;
    const replica = replicas[result.id];
    // The partition may have been removed from this broker since the request was sent.
    if (replica?.info.replicas.includes(replica.brokerId) !== true) return 'done';
    if (hasManySegmentsBelowStart(replica, result)) {
      void this.#suspendUntil(replica, this.#checkpoints.followStart(replica, result.logStart));
      return 'done';
    }
    try {
      const wasVerified = replica.source !== 'unverified';
      const step = handleFetchResponse(replica, this.#leader, result);
      if (step === 'deferred') void this.#suspendUntil(replica, this.#checkpoints.writeLoweredCheckpoints());
      if (step === 'ignore') return 'done';
      const isVerified = replica.source !== 'unverified';
      // The next response may truncate the log, so its LEO must stop counting towards the leader's HWM now.
      if (wasVerified && !isVerified) logs.invalidateLeo(replica);
      if (step === 'restarted' || (!wasVerified && isVerified)) {
        logs.republish(replica);
        logs.validateLeo(replica);
      }
      // The log may have been truncated. Publish its LEO, because an unclean election compares LEOs.
      if (step === 'refetch' || step === 'deferred') {
        logs.republish(replica);
        const { log } = replica;
        if (log.bytes <= SHORT_LOG_BYTES || (step === 'refetch' && log.leo === result.leo)) return 'done';
        // Load the producers now. Otherwise the next response would load those of all truncated logs at once.
        if (step === 'refetch') log.producers.entries();
        return 'truncated';
      }
      // Move the replica to the end, so that waiting replicas cannot fill all the slots of a request.
      if (step === 'wait' && this.#replicas.delete(replica)) this.#replicas.add(replica);
      const hasBatches = step === 'append' && result.bytes !== undefined;
      const continues = hasBatches && result.ringPosition === undefined && throttleOf(replica) === undefined;
      nextLeos.set(replica, continues ? result.end : undefined);
      return step === 'wait' ? 'wait' : { replica, result };
    } catch (error) {
      this.#context.handleReadError(replica, error);
      return 'wait';
    }
  }

  /** Appends and publishes the batches of a response. Returns the replicas that received a corrupt batch. */
  #write(accepted: readonly Exclude<NextAction, string>[]): Replica[] {
    const corrupt: Replica[] = [];
    for (const { replica, result } of accepted) {
      try {
        if (this.#append(replica, result)) this.#corruptResponses.delete(replica);
        else corrupt.push(replica);
      } catch (error) {
        this.#context.handleReadError(replica, error);
      }
    }
    this.#context.flush();
    for (const { replica, result } of accepted) {
      this.#followHwm(replica);
      this.#rejoin(replica, result);
    }
    this.#peers.reportProgress(this.#leader);
    return corrupt;
  }

  /** Appends a result's batches to the replica's log. Stops at the first corrupt batch, and then returns false. */
  #append(replica: Replica, { bytes }: CatchUpResult): boolean {
    this.#followHwm(replica);
    if (bytes === undefined) return true;
    const rate = throttleOf(replica);
    if (rate !== undefined) this.#group.chargeThrottle(rate, bytes.length);
    const { log } = replica;
    for (let at = 0; at < bytes.length; at += batchBytes(bytes, at)) {
      if (!continuesLog(bytes, at, log)) {
        this.#context.metrics.count('corruptFrames');
        return false;
      }
      const length = batchBytes(bytes, at);
      this.#context.logs.add(replica, length);
      if (readBaseOffset(bytes, at) === log.leo) log.append(bytes, at, length);
      else log.append(shortenEmptyBatch(bytes, at, log.leo, log.stampSeed), 0, length);
    }
    return true;
  }

  /** Adopts the leader's HWM, as far as this replica has written its log. */
  #followHwm(replica: Replica): void {
    replica.followHwm(this.#peers.tableOf(this.#leader).loadHwmIn(replica.info.epoch, replica.id));
  }

  /**
   * Switches a replica back to the ring if it has reached the leader's log end and may rejoin. Otherwise moves it to
   * the back of `#replicas`, so that the other replicas fetch first.
   */
  #rejoin(replica: Replica, { ringPosition, end }: CatchUpResult): void {
    if (!this.#replicas.delete(replica)) return;
    if (ringPosition === undefined || replica.log.leo !== end) {
      this.#replicas.add(replica);
      return;
    }
    replica.switchSource('ring');
    this.#peers.rejoinRing(this.#leader, ringPosition);
    if (!replica.info.isr.includes(this.#context.id)) void this.#reportCaughtUp(replica);
  }

  /**
   * Syncs a replica's log, and then tells the main thread that the replica can join the ISR. Once in the ISR, the
   * replica may become the only copy. Without the sync, a power failure could then lose even old records.
   */
  async #reportCaughtUp(replica: Replica): Promise<void> {
    if (!replica.log.isSynced) await this.#context.logs.sync([replica]);
    if (replica.state === 'online') this.#context.notify({ type: 'caught-up', partition: replica.id });
  }

  /** Suspends a replica whose log cannot be truncated or restarted yet. It resumes if `isReady` resolves to true. */
  async #suspendUntil(replica: Replica, isReady: Promise<boolean>): Promise<void> {
    this.remove(replica);
    let isCancelled = false;
    this.#suspended.set(replica, () => {
      isCancelled = true;
    });
    if ((await isReady) && !isCancelled) this.add(replica);
  }

  /** Suspends a replica that was sent a corrupt batch, for longer each time. */
  #backOff(replica: Replica): void {
    if (!this.#replicas.delete(replica)) return;
    const attempts = (this.#corruptResponses.get(replica) ?? 0) + 1;
    this.#corruptResponses.set(replica, attempts);
    const cancel = this.#context.clock.schedule(retryAfterMs(attempts), () => this.add(replica));
    this.#suspended.set(replica, cancel);
  }

  #cancelReturn(replica: Replica): void {
    this.#suspended.get(replica)?.();
    this.#suspended.delete(replica);
  }
}

/**
 * Whether a batch is valid and begins at the LEO. The first batch of a response may also begin below the LEO, if it is
 * an empty batch (a filler or a hole) that extends beyond the LEO.
 */
function continuesLog(bytes: Uint8Array, at: number, { leo, stampSeed }: Replica['log']): boolean {
  if (checkBatch(bytes, at, bytes.length - at) !== 0 || !matchesStampedCrc(bytes, at, stampSeed))
    return false;
  const base = readBaseOffset(bytes, at);
  return base === leo || (at === 0 && isFillerOrHole(bytes, at) && base < leo && leo < nextOffset(bytes, at));
}

/**
 * Returns a replica's fetch limit in bytes per second, if it has one. Only replicas that a reassignment is adding are
 * throttled, because commits wait for the other replicas.
 */
function throttleOf({ info, brokerId }: Replica): number | undefined {
  return info.adding?.includes(brokerId) === true ? (info.throttle ?? undefined) : undefined;
}

/**
 * Whether the result restarts a log that has many committed segments below the leader's log start. A restart removes
 * all segments at once, so those segments are first deleted in steps.
 */
function hasManySegmentsBelowStart(replica: Replica, { producers, epoch, logStart }: CatchUpResult): boolean {
  if (producers === undefined || epoch !== replica.info.epoch || replica.state !== 'online') return false;
  const kept = segmentLogOf(replica)?.segments.at(MAX_DROPPED_SEGMENTS);
  return kept !== undefined && kept.baseOffset <= Math.min(logStart, replica.hwm);
}

/** Whether the leader's log continues after this result. */
function hasMore({ error, end, logEnd }: CatchUpResult): boolean {
  return error === 'NONE' && end !== undefined && end < logEnd;
}

/** Whether the replica has the whole log, but may not rejoin the ring yet. */
function isHeldBack({ error, end, logEnd, bytes, ringPosition }: CatchUpResult): boolean {
  return error === 'NONE' && end === logEnd && bytes === undefined && ringPosition === undefined;
}
