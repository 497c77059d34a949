import { CATCH_UP_BYTES } from '../../common/limits.ts';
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
import type { CatchUpRequest, CatchUpResponse, CatchUpResult, Joined } from './fetch-server.ts';
import type { Peers } from './peers.ts';

/** A throttled replica fetches as many bytes as its rate allows in this time. */
const THROTTLE_WINDOW_MS = 100;
/** The fetch interval of a replica that has the whole log, but may not rejoin the ring yet. */
const HELD_BACK_INTERVAL_MS = 25;
/**
 * A leader throttles its producers to the followers in its ring. So replicas outside the ISR rejoin a ring only once
 * this broker has all but the newest records of all its leaders, or after this time.
 */
const MAX_REJOIN_WAIT_MS = 10_000;
/** A response only holds a few partitions, so a request does not list them all. */
const MAX_PARTITIONS_PER_FETCH = 64;

/** The checkpoints that a follower has to wait for. LogManager writes them. */
export interface FollowerCheckpoints {
  saveLowered(): Promise<boolean>;
}

/** A broker's fetchers, and what they share. */
export class ReplicaFetchers {
  /** Keyed by leader. */
  readonly byLeader = new Map<number, ReplicaFetcher>();
  readonly #context: BrokerContext;
  /** When `isBehind` last became true. */
  #behindSinceMs = 0;
  /**
   * How far the throttled replicas have fetched ahead of their shared rate. It is kept in bytes rather than as a
   * time, so that raising the rate takes effect at once.
   */
  #debt = { atMs: 0, bytes: 0 };

  constructor(context: BrokerContext) {
    this.#context = context;
  }

  /** Whether this broker lacks more than the newest records of some leader. */
  get isBehind(): boolean {
    for (const fetcher of this.byLeader.values()) if (fetcher.isBehind) return true;
    return false;
  }

  /** Call this before a replica is added to a fetcher. */
  onFallingBehind(): void {
    if (!this.isBehind) this.#behindSinceMs = this.#context.clock.nowMs();
  }

  /** Whether replicas outside the ISR may rejoin a ring. */
  get mayRejoin(): boolean {
    return !this.isBehind || this.#context.clock.nowMs() - this.#behindSinceMs >= MAX_REJOIN_WAIT_MS;
  }

  /** Counts the bytes that a replica has fetched at a rate in bytes per second. */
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
 *   fetching   a request is in flight
 *   waiting    a timer sends the next request: after a response without progress, or because of a throttle
 */
type FetcherState =
  | { readonly name: 'idle' | 'fetching' }
  | { readonly name: 'waiting'; readonly cancelTimer: () => void };

/** What to do with a result: retry later, nothing, or append it to the replica. */
type NextAction = 'wait' | 'done' | { readonly replica: Replica; readonly result: CatchUpResult };

/** Each replica's LEO once the current response is appended. Undefined leaves the replica out of the next request. */
type NextLeos = Map<Replica, number | undefined>;

/**
 * Fetches from one leader's logs for the replicas that cannot continue from its ring, until they reach the ring
 * again. One request is in flight at a time, and its response is limited in bytes.
 */
export class ReplicaFetcher {
  readonly #leader: number;
  readonly #context: BrokerContext;
  readonly #group: ReplicaFetchers;
  readonly #peers: Peers;
  readonly #checkpoints: FollowerCheckpoints;
  #state: FetcherState = { name: 'idle' };
  #port: Port | undefined;
  /** The replicas to fetch for. A request takes the first ones, which then move to the end. */
  readonly #replicas = new Set<Replica>();
  /** Replicas that are left out for a while. Maps each to a function that cancels its return. */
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

  /** Gives up the request in flight, and sends a new one over this port, if there is one. */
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
    const request: CatchUpRequest = { type: 'request', partitions, mayRejoin: this.#group.mayRejoin, memory };
    port.postMessage(request, memory === undefined ? [] : [memory]);
  }

  /** The response to a request that was given up may still arrive, in any state. */
  onResponse({ results }: CatchUpResponse): void {
    this.#become({ name: 'idle' });
    const wanted = Math.min(this.#replicas.size, MAX_PARTITIONS_PER_FETCH);
    this.#hasReachedEnd = results.length >= wanted && !results.some(hasMore);
    const nextLeos: NextLeos = new Map();
    const outcomes = results.map((result) => this.#apply(result, nextLeos));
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

  /** Truncates or restarts the log as a result demands. `nextLeos` gets the LEO after the result's batches. */
  #apply(result: CatchUpResult, nextLeos: NextLeos): NextAction {
    const { replicas, logs } = this.#context;
    const replica = replicas[result.id];
    // The replica may have left the partition since the request.
    if (replica?.info.replicas.includes(replica.brokerId) !== true) return 'done';
    try {
      const wasVerified = replica.source !== 'unverified';
      const step = handleFetchResponse(replica, this.#leader, result);
      if (step === 'deferred') void this.#awaitCheckpoints(replica);
      if (step === 'ignore') return 'done';
      const isVerified = replica.source !== 'unverified';
      // The next response may truncate the log, so its LEO must stop counting now.
      if (wasVerified && !isVerified) logs.invalidateLeo(replica);
      if (step === 'restarted' || (!wasVerified && isVerified)) {
        logs.republish(replica);
        logs.validateLeo(replica);
      }
      // The log may have been truncated. Publish its LEO, because an unclean election compares LEOs.
      if (step === 'refetch' || step === 'deferred') {
        logs.republish(replica);
        return 'done';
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

  /** Appends and publishes the batches of a response. Returns the replicas that were sent a corrupt one. */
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

  /** Returns false if a batch is corrupt. The batches before it are staged. */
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

  /** Returns a replica to the ring if it has reached the leader's log end. Otherwise the other replicas go first. */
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
   * A replica syncs what it has copied before it joins the ISR. From then on it may become the only copy, and a
   * power loss would otherwise lose records that have long been on other disks.
   */
  async #reportCaughtUp(replica: Replica): Promise<void> {
    if (!replica.log.isSynced) await this.#context.logs.sync([replica]);
    if (replica.state === 'online') this.#context.notify({ type: 'caught-up', partition: replica.id });
  }

  /** Suspends a replica whose truncation has to wait until its checkpoints are lowered on disk. */
  async #awaitCheckpoints(replica: Replica): Promise<void> {
    this.remove(replica);
    let isCancelled = false;
    this.#suspended.set(replica, () => {
      isCancelled = true;
    });
    if ((await this.#checkpoints.saveLowered()) && !isCancelled) this.add(replica);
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

/** Whether a batch is valid and begins at the LEO. The first may be a filler or hole over batches that the log has. */
function continuesLog(bytes: Uint8Array, at: number, { leo, stampSeed }: Replica['log']): boolean {
  if (checkBatch(bytes, at, bytes.length - at) !== 0 || !matchesStampedCrc(bytes, at, stampSeed))
    return false;
  const base = readBaseOffset(bytes, at);
  return base === leo || (at === 0 && isFillerOrHole(bytes, at) && base < leo && leo < nextOffset(bytes, at));
}

/** Returns a rate in bytes per second. Only replicas that are being added have one: commits wait for the others. */
function throttleOf({ info, brokerId }: Replica): number | undefined {
  return info.adding?.includes(brokerId) === true ? (info.throttle ?? undefined) : undefined;
}

/** Whether the leader's log continues after this result. */
function hasMore({ error, end, logEnd }: CatchUpResult): boolean {
  return error === 'NONE' && end !== undefined && end < logEnd;
}

/** Whether the replica has the whole log, but may not rejoin the ring yet. */
function isHeldBack({ error, end, logEnd, bytes, ringPosition }: CatchUpResult): boolean {
  return error === 'NONE' && end === logEnd && bytes === undefined && ringPosition === undefined;
}
