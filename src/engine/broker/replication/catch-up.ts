import { isCompacted } from '../../common/config.ts';
import { CATCH_UP_BYTES } from '../../common/limits.ts';
import {
  handleFetchResponse,
  replicaFetchOf,
  retryAfterMs,
} from '../../core/replication/partition-follower.ts';
import type { ReplicaFetch } from '../../core/replication/partition-leader.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { batchBytes, checkBatch, matchesCrc, readBaseOffset } from '../../log/batch/record-batch.ts';
import type { Port } from '../../platform/ports.ts';
import type { BrokerContext, BrokerServices } from '../broker-services.ts';
import { PeerMessages } from '../peer-messages.ts';
import type { DurableLogs } from '../storage/durable-logs.ts';
import {
  type CatchUpRequest,
  type CatchUpResponse,
  type CatchUpResult,
  FetchServer,
  type FetchServerHost,
  type Joined,
  type LogStartMoved,
  type Message,
} from './fetch-server.ts';

/** A throttled replica fetches as many bytes as its rate allows in this time. */
const THROTTLE_WINDOW_MS = 100;
/** For this long after a message the broker does not block, because another one usually follows soon. */
const BUSY_MS = 20;

/**
 * Replicas outside the ISR rejoin the ring only after this broker has fetched all but the newest records from
 * its leaders, or after this time. A leader throttles its producers to the followers in its ring, so
 * rejoining early would slow them down.
 */
const MAX_REJOIN_WAIT_MS = 10_000;
/** The fetch interval of a replica that may not rejoin the ring yet. */
const HELD_BACK_INTERVAL_MS = 25;

/** A response only holds a few partitions, so a request does not list them all. */
const MAX_PARTITIONS_PER_FETCH = 64;

/** What to do with a result: retry later, nothing, or append it to the replica. */
type Outcome = 'wait' | 'done' | { readonly replica: Replica; readonly result: CatchUpResult };

/**
 * Each replica's LEO once the current response is appended, for the next request. Undefined leaves the
 * replica out.
 */
type NextLeos = ReadonlyMap<Replica, number | undefined>;

/** The calls that CatchUp makes to its broker. */
interface CatchUpHost extends FetchServerHost, Pick<BrokerServices, 'serveMessage'> {
  readonly logs: DurableLogs;
  /** Writes the staged batches. */
  flush(): void;
  /** Lets the replica's LEO count for its leader's HWM, because the leader has everything that the replica has. */
  validateLeo(replica: Replica): void;
  /** Stops the replica's LEO from counting for any leader's HWM. */
  invalidateLeo(replica: Replica): void;
  /** Advances the log starts here to those of the leaders, after a leader has deleted records. */
  followLogStarts(): void;
  saveGaps(replica: Replica): Promise<void>;
  /** Writes the checkpoints that truncations wait for. Resolves to false if logs may no longer change. */
  saveLowered(): Promise<boolean>;
}

/**
 * Lets followers catch up over ports. As a follower, a broker fetches from its leaders' logs for partitions
 * that cannot continue from the ring, until they reach the ring again. As a leader, it serves such fetches.
 * One request per leader is in flight at a time, and its response is limited in bytes. The follower sends the
 * next request before it appends the response, so that both sides work in parallel.
 */
export class CatchUp {
  /** Other messages between brokers, which use the same ports. */
  readonly messages: PeerMessages;
  readonly #context: BrokerContext;
  readonly #host: CatchUpHost;
  readonly #ports = new Map<number, Port>();
  readonly #server: FetchServer;
  /** Maps a leader to the replicas that fetch from its log. */
  readonly #fetching = new Map<number, Set<Replica>>();
  /** Leaders whose last response did not reach the end of every log. */
  readonly #leadersAhead = new Set<number>();
  /** When #isBehind last became true. */
  #behindSinceMs = 0;
  /** Leaders with a request in flight. */
  readonly #inFlight = new Set<number>();
  /** Maps a leader to the number of consecutive responses without progress. */
  readonly #failures = new Map<number, number>();
  #busyUntilMs = 0;
  /**
   * What the replicas that are being added under a throttle had fetched ahead of their shared rate. It is
   * kept in bytes, so that a low rate does not delay them after it was raised, or its move was cancelled.
   */
  #debt = { atMs: 0, bytes: 0 };
  /** Leaders for which a throttled request is scheduled. */
  readonly #scheduled = new Set<number>();
  /** The number of consecutive responses with corrupt batches. */
  readonly #corruptResponses = new WeakMap<Replica, number>();
  /** Replicas that fetch again once their checkpoints are low enough for a truncation. */
  readonly #deferred = new WeakSet<Replica>();
  /** Maps a leader to a buffer that goes back to it with the next request. */
  readonly #buffers = new Map<number, ArrayBuffer>();

  constructor(context: BrokerContext, host: CatchUpHost, ports: ReadonlyMap<number, Port>) {
    this.#context = context;
    this.#host = host;
    this.#server = new FetchServer(context, host, this.#ports);
    const { id, clock } = context;
    this.messages = new PeerMessages({ id, clock, serveMessage: host.serveMessage }, (peer, message) => {
      const port = host.peers.isLinked(peer) ? this.#ports.get(peer) : undefined;
      port?.postMessage(message, [message.bytes.buffer]);
      return port !== undefined;
    });
    for (const [peer, port] of ports) this.connect(peer, port);
  }

  /**
   * Connects to a broker that has joined or restarted. `port` is undefined if it has already stopped again.
   */
  connect(peer: number, port: Port | undefined): void {
    this.#closePort(peer);
    if (!this.#fetching.has(peer)) this.#fetching.set(peer, new Set());
    if (port === undefined) return;
    this.#ports.set(peer, port);
    port.on('message', (received) => {
      // A network partition drops messages. Both sides retry when it has healed.
      if (this.#ports.get(peer) !== port || !this.#host.peers.isLinked(peer)) return;
      const message = received as Message;
      this.#busyUntilMs = this.#context.clock.nowMs() + BUSY_MS;
      if (message.type === 'request') this.#server.serve(peer, port, message);
      else if (message.type === 'response') this.#onResponse(peer, message);
      else if (message.type === 'log-start-moved') this.#host.followLogStarts();
      else if (message.type !== 'joined') this.messages.onMessage(peer, message);
      else this.#host.peers.onRejoined(peer, message.count);
    });
    this.#request(peer);
  }

  disconnect(peer: number): void {
    this.#closePort(peer);
    this.#fetching.delete(peer);
    this.#server.remove(peer);
  }

  #closePort(peer: number): void {
    this.#ports.get(peer)?.close();
    this.#ports.delete(peer);
    this.#inFlight.delete(peer);
    this.messages.onPeerLost(peer);
  }

  /** Repeats the fetch, because a network partition may have dropped the request or its response. */
  onReconnected(peer: number): void {
    this.#inFlight.delete(peer);
    this.messages.onPeerLost(peer);
    this.#request(peer);
  }

  /** Whether messages from other brokers are likely to arrive soon. */
  get isBusy(): boolean {
    return (
      this.#inFlight.size > 0 || this.messages.isWaiting || this.#context.clock.nowMs() < this.#busyUntilMs
    );
  }

  /**
   * As a leader: tells a follower to advance its log starts. The message may get lost, so callers repeat it.
   */
  announceLogStart(follower: number): void {
    this.#ports.get(follower)?.postMessage({ type: 'log-start-moved' } satisfies LogStartMoved);
  }

  /** Switches a replica to fetching from its leader's log, because the ring lacks batches that it needs. */
  switchToLog(replica: Replica): void {
    if (replica.source === 'ring') replica.source = 'log';
    this.fetch(replica);
  }

  /** Fetches this replica's batches from its leader's log until it can continue from the ring. */
  fetch(replica: Replica): void {
    const { leader } = replica.info;
    const fetching = this.#fetching.get(leader);
    if (fetching === undefined) return;
    if (!this.#isBehind) this.#behindSinceMs = this.#context.clock.nowMs();
    this.#leadersAhead.add(leader);
    fetching.add(replica);
    this.#request(leader);
  }

  /**
   * Starts following a new leader. The replica first truncates what the leader does not have, by epoch
   * (KIP-101, KIP-279). Only then is its LEO published.
   */
  follow(replica: Replica): void {
    this.leave(replica);
    this.fetch(replica);
  }

  /**
   * Makes a replica outside the ISR fetch from the log once more, so that it reports that it has caught up.
   */
  recheckCaughtUp(replica: Replica): void {
    if (replica.source === 'ring' && replica.state === 'online') this.switchToLog(replica);
    // The throttle may have been removed in the meantime.
    else this.#request(replica.info.leader);
  }

  /** Stops the replica from accepting records, from the ring or the log. */
  leave(replica: Replica): void {
    this.remove(replica);
    replica.source = 'unverified';
  }

  /**
   * Stops fetching for a replica that no longer follows, or was replaced by another of the same partition.
   */
  remove(replica: Replica): void {
    this.#corruptResponses.delete(replica);
    this.#deferred.delete(replica);
    for (const fetching of this.#fetching.values()) fetching.delete(replica);
  }

  close(): void {
    for (const port of this.#ports.values()) port.close();
  }

  #request(leader: number, nextLeos?: NextLeos): void {
    const fetching = this.#fetching.get(leader);
    if (fetching === undefined) return;
    for (const replica of fetching) if (replica.state !== 'online') fetching.delete(replica);
    if (fetching.size === 0 || this.#inFlight.has(leader) || !this.#host.peers.isLinked(leader)) return;
    let waitMs = THROTTLE_WINDOW_MS;
    const partitions: ReplicaFetch[] = [];
    for (const replica of fetching) {
      const rate = this.#throttleOf(replica);
      const leo = nextLeos?.has(replica) === true ? nextLeos.get(replica) : replica.log.leo;
      const owedMs = rate === undefined ? 0 : (this.#owedBytes(rate) / rate) * 1_000;
      waitMs = Math.min(waitMs, Math.ceil(owedMs));
      if (leo === undefined || owedMs > 0) continue;
      const maxBytes = rate === undefined ? undefined : Math.ceil((rate * THROTTLE_WINDOW_MS) / 1_000);
      const wasCorrupt = this.#corruptResponses.has(replica);
      partitions.push({ ...replicaFetchOf(replica), leo, maxBytes, wasCorrupt });
      if (partitions.length === MAX_PARTITIONS_PER_FETCH) break;
    }
    if (partitions.length === 0) {
      if (nextLeos === undefined) this.#requestLater(leader, waitMs);
      return;
    }
    this.#inFlight.add(leader);
    this.#context.metrics.count('catchUps');
    const memory = this.#buffers.get(leader);
    this.#buffers.delete(leader);
    const behindMs = this.#context.clock.nowMs() - this.#behindSinceMs;
    const mayRejoin = !this.#isBehind || behindMs >= MAX_REJOIN_WAIT_MS;
    const request: CatchUpRequest = { type: 'request', partitions, mayRejoin, memory };
    this.#ports.get(leader)?.postMessage(request, memory === undefined ? [] : [memory]);
  }

  /** Whether this broker lacks more than the newest records of some leader. */
  get #isBehind(): boolean {
    for (const leader of this.#leadersAhead) if ((this.#fetching.get(leader)?.size ?? 0) > 0) return true;
    return false;
  }

  #requestLater(leader: number, waitMs: number): void {
    if (this.#scheduled.has(leader)) return;
    this.#scheduled.add(leader);
    this.#context.clock.schedule(waitMs, () => {
      this.#scheduled.delete(leader);
      this.#request(leader);
    });
  }

  /** Only replicas that are being added are throttled, because commits wait for the others. */
  #throttleOf({ info, brokerId }: Replica): number | undefined {
    return info.adding?.includes(brokerId) === true ? (info.throttle ?? undefined) : undefined;
  }

  #onResponse(leader: number, response: CatchUpResponse): void {
    this.#inFlight.delete(leader);
    // Replicas that were added since the request do not count.
    const requested = Math.min(this.#fetching.get(leader)?.size ?? 0, MAX_PARTITIONS_PER_FETCH);
    if (response.results.length < requested || response.results.some(hasMore)) this.#leadersAhead.add(leader);
    else this.#leadersAhead.delete(leader);
    const nextLeos = new Map<Replica, number | undefined>();
    const outcomes = response.results.map((result) => this.#apply(leader, result, nextLeos));
    // Send the next request first, so that the leader reads the next batches while this broker appends these.
    if ([...nextLeos.values()].some((leo) => leo !== undefined)) this.#request(leader, nextLeos);
    const corrupt = new Set<Replica>();
    for (const outcome of outcomes) {
      if (typeof outcome === 'string') continue;
      try {
        if (this.#append(outcome.replica, outcome.result)) this.#corruptResponses.delete(outcome.replica);
        else corrupt.add(outcome.replica);
      } catch (error) {
        this.#host.handleReadError(outcome.replica, error);
      }
    }
    this.#host.flush();
    for (const outcome of outcomes) {
      if (typeof outcome === 'string') continue;
      this.#updateHwm(outcome.replica);
      this.#rejoin(outcome.replica, outcome.result);
    }
    this.#host.peers.reportProgress(leader);
    const granted = response.results.filter(({ ringPosition }) => ringPosition !== undefined).length;
    if (granted > 0)
      this.#ports.get(leader)?.postMessage({ type: 'joined', count: granted } satisfies Joined);
    const memory = response.results.find(({ bytes }) => bytes !== undefined)?.bytes?.buffer;
    if (memory?.byteLength === CATCH_UP_BYTES) this.#buffers.set(leader, memory);
    for (const replica of corrupt) this.#backOff(leader, replica);
    const madeProgress = outcomes.length === 0 || outcomes.some((outcome) => outcome !== 'wait');
    const failures = madeProgress ? 0 : (this.#failures.get(leader) ?? 0) + 1;
    this.#failures.set(leader, failures);
    if (this.#isBehind && response.results.every(isHeldBack))
      this.#context.clock.schedule(HELD_BACK_INTERVAL_MS, () => this.#request(leader));
    else if (madeProgress) this.#request(leader);
    else this.#context.clock.schedule(retryAfterMs(failures), () => this.#request(leader));
  }

  /** Applies a result to the replica. If there are batches to append, `nextLeos` gets the LEO after them. */
  #apply(leader: number, result: CatchUpResult, nextLeos: Map<Replica, number | undefined>): Outcome {
    const replica = this.#context.replicas[result.id];
    // The replica may have left the partition since the request.
    if (replica?.info.replicas.includes(replica.brokerId) !== true) return 'done';
    try {
      const wasUnverified = replica.source === 'unverified';
      const step = handleFetchResponse(replica, leader, result);
      if (step === 'deferred') void this.#defer(replica);
      if (step === 'ignore' || step === 'deferred') return 'done';
      // Invalidate the published LEO before the log is truncated.
      if (!wasUnverified && replica.source === 'unverified') this.#host.invalidateLeo(replica);
      if (step === 'restarted' || (wasUnverified && replica.source !== 'unverified'))
        this.#host.validateLeo(replica);
      // The log may have been truncated. Publish its LEO, because an unclean election compares LEOs.
      if (step === 'refetch') {
        this.#host.logs.republish(replica);
        return 'done';
      }
      // Move the replica to the end, so that waiting replicas cannot fill all the slots of a request.
      const fetching = this.#fetching.get(leader);
      if (step === 'wait' && fetching?.delete(replica) === true) fetching.add(replica);
      const isSteady = result.ringPosition === undefined && this.#throttleOf(replica) === undefined;
      nextLeos.set(
        replica,
        step === 'append' && isSteady && result.bytes !== undefined ? result.end : undefined,
      );
      return step === 'wait' ? 'wait' : { replica, result };
    } catch (error) {
      this.#host.handleReadError(replica, error);
      return 'wait';
    }
  }

  async #defer(replica: Replica): Promise<void> {
    this.remove(replica);
    this.#deferred.add(replica);
    if ((await this.#host.saveLowered()) && this.#deferred.delete(replica)) this.fetch(replica);
  }

  /** Backs off after the leader has sent corrupt batches. The other replicas continue meanwhile. */
  #backOff(leader: number, replica: Replica): void {
    const fetching = this.#fetching.get(leader);
    if (fetching?.delete(replica) !== true) return;
    const attempts = (this.#corruptResponses.get(replica) ?? 0) + 1;
    this.#corruptResponses.set(replica, attempts);
    this.#context.clock.schedule(retryAfterMs(attempts), () => {
      // Skip if the replica has changed its role since, or has received corrupt batches again.
      if (this.#corruptResponses.get(replica) === attempts) this.fetch(replica);
    });
  }

  #chargeThrottle(replica: Replica, bytes: number): void {
    const rate = this.#throttleOf(replica);
    if (rate === undefined) return;
    this.#debt = { atMs: this.#context.clock.nowMs(), bytes: this.#owedBytes(rate) + bytes };
  }

  #owedBytes(rate: number): number {
    return Math.max(0, this.#debt.bytes - ((this.#context.clock.nowMs() - this.#debt.atMs) * rate) / 1_000);
  }

  /** Adopts the leader's HWM, as far as this replica has written its log. */
  #updateHwm(replica: Replica): void {
    const { leader, epoch } = replica.info;
    replica.updateHwm(this.#host.peers.tableOf(leader).loadHwmIn(epoch, replica.id));
  }

  /** Returns false if a batch is corrupt. The batches before it are staged. */
  #append(replica: Replica, { bytes }: CatchUpResult): boolean {
    this.#updateHwm(replica);
    if (bytes === undefined) return true;
    this.#chargeThrottle(replica, bytes.length);
    const { log } = replica;
    for (let at = 0; at < bytes.length; ) {
      const isWellFormed = checkBatch(bytes, at, bytes.length - at, bytes.length) === 0;
      const length = isWellFormed ? batchBytes(bytes, at) : 0;
      const isAhead = isWellFormed && readBaseOffset(bytes, at) > log.leo && !isCompacted(replica.config);
      if (!isWellFormed || isAhead || !matchesCrc(bytes, at)) {
        this.#context.metrics.count('corruptFrames');
        return false;
      }
      // A batch that begins below the LEO was requested from its middle: the replica already has all of it.
      if (readBaseOffset(bytes, at) >= log.leo) {
        this.#host.logs.add(replica);
        log.append(bytes, at, length);
      }
      at += length;
    }
    return true;
  }

  /**
   * Rejoins the ring if the replica has reached the leader's log end. Otherwise it goes to the end of the
   * queue.
   */
  #rejoin(replica: Replica, { ringPosition, end }: CatchUpResult): void {
    const { leader } = replica.info;
    const fetching = this.#fetching.get(leader);
    if (fetching?.delete(replica) !== true) return;
    if (ringPosition === undefined || replica.log.leo !== end) {
      fetching.add(replica);
      return;
    }
    replica.source = 'ring';
    this.#host.peers.rejoinRing(leader, ringPosition);
    if (!replica.info.isr.includes(this.#context.id)) void this.#reportCaughtUp(replica);
  }

  /**
   * A replica syncs what it has copied before it joins the ISR. From then on it may become the only copy, and a
   * power loss would otherwise lose records that have long been on other disks.
   */
  async #reportCaughtUp(replica: Replica): Promise<void> {
    if (!replica.log.isSynced) await this.#host.logs.sync([replica]);
    if (isCompacted(replica.config)) await this.#host.saveGaps(replica);
    if (replica.state === 'online') this.#context.notify({ type: 'caught-up', partition: replica.id });
  }
}

/** Whether the leader's log continues after this result. */
function hasMore({ error, end, logEnd }: CatchUpResult): boolean {
  return error === 'NONE' && end !== undefined && end < logEnd;
}

/** Whether the replica has the whole log, but may not rejoin the ring yet. */
function isHeldBack({ error, end, logEnd, bytes, ringPosition }: CatchUpResult): boolean {
  return error === 'NONE' && end === logEnd && bytes === undefined && ringPosition === undefined;
}
