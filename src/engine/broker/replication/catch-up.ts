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
import type { BrokerContext, BrokerHost } from '../broker-host.ts';
import { PeerMessages } from '../peer-messages.ts';
import type { DurableLogs } from '../storage/durable-logs.ts';
import {
  FetchServer,
  type FetchServerHost,
  type Joined,
  type LogAnswer,
  type LogRequest,
  type LogResult,
  type LogStartMoved,
  type Message,
} from './fetch-server.ts';

/** A throttled replica asks for as many bytes as its rate allows in this time. */
const THROTTLED_MS = 100;
/** For this long after a message the broker does not block, because another one usually follows soon. */
const BUSY_MS = 20;

/**
 * Replicas outside the ISR wait with their return to the ring until this broker has read its leaders' logs,
 * apart from the newest records. A leader takes no more records than the followers in its ring can handle, so
 * an early return would slow down its producers. This is the longest that they wait.
 */
const REJOIN_WAIT_MAX_MS = 10_000;
/** How soon a replica that is held back asks for new records. */
const HELD_BACK_MS = 25;

/** One answer only has room for a few partitions, so a request does not list them all. */
const FETCHES_MAX = 64;

/** What to do with a result: ask again later, do nothing, or append it to the replica. */
type Outcome = 'wait' | 'done' | { readonly replica: Replica; readonly result: LogResult };

/**
 * Maps each replica to its LEO once this answer is appended, for the next request. Undefined leaves it out.
 */
type Plan = ReadonlyMap<Replica, number | undefined>;

/** The calls that CatchUp makes to its broker. */
interface CatchUpHost extends FetchServerHost, Pick<BrokerHost, 'serveMessage'> {
  readonly logs: DurableLogs;
  /** Writes the staged batches. */
  flush(): void;
  /** Lets the replica's LEO count for its leader's HWM, because the leader has everything that the replica has. */
  validateLeo(replica: Replica): void;
  /** Stops the replica's LEO from counting for any leader's HWM. */
  invalidateLeo(replica: Replica): void;
  /** A leader has deleted records, and waits until the logs here start where its own do. */
  followLogStarts(): void;
}

/**
 * Lets followers catch up over ports. As a follower, a broker reads its leaders' logs for partitions that
 * cannot continue from the ring, until they reach the ring again. As a leader, it answers such reads. One
 * request to each leader is in flight at a time, and its answer is limited in bytes. The follower sends the
 * next request before it appends the answer, so that both sides work at the same time.
 */
export class CatchUp {
  /** Other messages between brokers, which use the same ports. */
  readonly messages: PeerMessages;
  readonly #context: BrokerContext;
  readonly #host: CatchUpHost;
  readonly #ports = new Map<number, Port>();
  readonly #server: FetchServer;
  /** Maps a leader to the replicas that read its log. */
  readonly #fetching = new Map<number, Set<Replica>>();
  /** Leaders whose last answer did not reach the end of each log. */
  readonly #unread = new Set<number>();
  /** When #isReading last became true. */
  #readingSinceMs = 0;
  /** Leaders that have not answered yet. */
  readonly #awaiting = new Set<number>();
  /** Maps a leader to the number of answers in a row that made no progress. */
  readonly #failures = new Map<number, number>();
  #busyUntilMs = 0;
  /**
   * Until this time, nothing is fetched for replicas that are being added under a throttle. They share the
   * rate.
   */
  #throttledUntilMs = 0;
  /** Leaders for which a throttled request is scheduled. */
  readonly #scheduled = new Set<number>();
  /** How many answers in a row contained damaged batches. */
  readonly #damagedAnswers = new WeakMap<Replica, number>();
  /** Maps a leader to a buffer that goes back to it with the next request. */
  readonly #memory = new Map<number, ArrayBuffer>();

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

  /** A broker has joined or restarted. Without a port, it has already ended again. */
  connect(peer: number, port: Port | undefined): void {
    this.#ports.get(peer)?.close();
    this.#ports.delete(peer);
    if (!this.#fetching.has(peer)) this.#fetching.set(peer, new Set());
    this.#awaiting.delete(peer);
    this.messages.lost(peer);
    if (port === undefined) return;
    this.#ports.set(peer, port);
    port.on('message', (received) => {
      // A network partition drops messages. Both sides ask again when it has healed.
      if (this.#ports.get(peer) !== port || !this.#host.peers.isLinked(peer)) return;
      const message = received as Message;
      this.#busyUntilMs = this.#context.clock.nowMs() + BUSY_MS;
      if (message.type === 'request') this.#server.serve(peer, port, message);
      else if (message.type === 'answer') this.#receive(peer, message);
      else if (message.type === 'log-start-moved') this.#host.followLogStarts();
      else if (message.type !== 'joined') this.messages.take(peer, message);
      else this.#host.peers.rejoined(peer, message.count);
    });
    this.#request(peer);
  }

  disconnect(peer: number): void {
    this.#ports.get(peer)?.close();
    this.#ports.delete(peer);
    this.#fetching.delete(peer);
    this.#awaiting.delete(peer);
    this.messages.lost(peer);
    this.#server.forget(peer);
  }

  /** A network partition may have dropped a request or its answer, so the leader is asked again. */
  reconnected(peer: number): void {
    this.#awaiting.delete(peer);
    this.messages.lost(peer);
    this.#request(peer);
  }

  /** Whether messages from other brokers are likely to arrive soon. */
  get isBusy(): boolean {
    return (
      this.#awaiting.size > 0 || this.messages.isWaiting || this.#context.clock.nowMs() < this.#busyUntilMs
    );
  }

  /**
   * As a leader: asks a follower to begin its logs where their leaders do. The message may get lost, so
   * callers repeat it.
   */
  announceLogStart(follower: number): void {
    this.#ports.get(follower)?.postMessage({ type: 'log-start-moved' } satisfies LogStartMoved);
  }

  /** The ring lacks batches that this replica needs, so it fetches them from its leader's log. */
  readLog(replica: Replica): void {
    if (replica.source === 'ring') replica.source = 'log';
    this.fetch(replica);
  }

  /** Fetches this replica's batches from its leader's log until it can continue from the ring. */
  fetch(replica: Replica): void {
    const { leader } = replica.info;
    const fetching = this.#fetching.get(leader);
    if (fetching === undefined) return;
    if (!this.#isReading) this.#readingSinceMs = this.#context.clock.nowMs();
    this.#unread.add(leader);
    fetching.add(replica);
    this.#request(leader);
  }

  /**
   * The replica has a new leader. It first removes what the leader does not have, by epoch (KIP-101,
   * KIP-279). Only then is its LEO published.
   */
  follow(replica: Replica): void {
    this.leave(replica);
    this.fetch(replica);
  }

  /** This replica is outside the ISR. It reads the leader's log again, to report that it has caught up. */
  reportAgain(replica: Replica): void {
    if (replica.source === 'ring' && replica.state === 'online') this.readLog(replica);
    // The throttle may have been removed in the meantime.
    else this.#request(replica.info.leader);
  }

  /** This broker is leaving the partition. The replica takes no more records. */
  leave(replica: Replica): void {
    this.forget(replica);
    replica.source = 'unverified';
  }

  /** This replica no longer follows, or another replica of the same partition has replaced it. */
  forget(replica: Replica): void {
    this.#damagedAnswers.delete(replica);
    for (const fetching of this.#fetching.values()) fetching.delete(replica);
  }

  close(): void {
    for (const port of this.#ports.values()) port.close();
  }

  #request(leader: number, plan?: Plan): void {
    const fetching = this.#fetching.get(leader);
    if (fetching === undefined) return;
    for (const replica of fetching) if (replica.state !== 'online') fetching.delete(replica);
    if (fetching.size === 0 || this.#awaiting.has(leader) || !this.#host.peers.isLinked(leader)) return;
    const waitMs = this.#throttledUntilMs - this.#context.clock.nowMs();
    const partitions: ReplicaFetch[] = [];
    for (const replica of fetching) {
      const rate = this.#throttleOf(replica);
      const leo = plan?.has(replica) === true ? plan.get(replica) : replica.log.leo;
      if (leo === undefined || (rate !== undefined && waitMs > 0)) continue;
      const maxBytes = rate === undefined ? undefined : Math.ceil((rate * THROTTLED_MS) / 1_000);
      const wasCorrupt = this.#damagedAnswers.has(replica);
      partitions.push({ ...replicaFetchOf(replica), leo, maxBytes, wasCorrupt });
      if (partitions.length === FETCHES_MAX) break;
    }
    if (partitions.length === 0) {
      if (plan === undefined) this.#requestLater(leader, waitMs);
      return;
    }
    this.#awaiting.add(leader);
    this.#context.metrics.count('catchUps');
    const memory = this.#memory.get(leader);
    this.#memory.delete(leader);
    const readingMs = this.#context.clock.nowMs() - this.#readingSinceMs;
    const mayRejoin = !this.#isReading || readingMs >= REJOIN_WAIT_MAX_MS;
    const request: LogRequest = { type: 'request', partitions, mayRejoin, memory };
    this.#ports.get(leader)?.postMessage(request, memory === undefined ? [] : [memory]);
  }

  /** Whether some leader has more for this broker than the newest records. */
  get #isReading(): boolean {
    for (const leader of this.#unread) if ((this.#fetching.get(leader)?.size ?? 0) > 0) return true;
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

  /** Only replicas that are being added are throttled. Commits wait for the others. */
  #throttleOf({ info, brokerId }: Replica): number | undefined {
    return info.adding?.includes(brokerId) === true ? (info.throttle ?? undefined) : undefined;
  }

  #receive(leader: number, answer: LogAnswer): void {
    this.#awaiting.delete(leader);
    // Replicas that were added since the request do not count.
    const asked = Math.min(this.#fetching.get(leader)?.size ?? 0, FETCHES_MAX);
    if (answer.results.length < asked || answer.results.some(hasMore)) this.#unread.add(leader);
    else this.#unread.delete(leader);
    const plan = new Map<Replica, number | undefined>();
    const outcomes = answer.results.map((result) => this.#apply(leader, result, plan));
    // Send the next request first, so that the leader reads the next batches while this broker appends these.
    if ([...plan.values()].some((leo) => leo !== undefined)) this.#request(leader, plan);
    const damaged = new Set<Replica>();
    for (const one of outcomes) {
      if (typeof one === 'string') continue;
      try {
        if (this.#append(one.replica, one.result)) this.#damagedAnswers.delete(one.replica);
        else damaged.add(one.replica);
      } catch (error) {
        this.#host.readFailed(one.replica, error);
      }
    }
    this.#host.flush();
    for (const one of outcomes) {
      if (typeof one === 'string') continue;
      this.#learnHwm(one.replica);
      this.#rejoin(one.replica, one.result);
    }
    this.#host.peers.reportProgress(leader);
    const granted = answer.results.filter(({ ringPosition }) => ringPosition !== undefined).length;
    if (granted > 0)
      this.#ports.get(leader)?.postMessage({ type: 'joined', count: granted } satisfies Joined);
    const memory = answer.results.find(({ bytes }) => bytes !== undefined)?.bytes?.buffer;
    if (memory?.byteLength === CATCH_UP_BYTES) this.#memory.set(leader, memory);
    for (const replica of damaged) this.#pause(leader, replica);
    const madeProgress = outcomes.length === 0 || outcomes.some((one) => one !== 'wait');
    const failures = madeProgress ? 0 : (this.#failures.get(leader) ?? 0) + 1;
    this.#failures.set(leader, failures);
    if (this.#isReading && answer.results.every(isHeldBack))
      this.#context.clock.schedule(HELD_BACK_MS, () => this.#request(leader));
    else if (madeProgress) this.#request(leader);
    else this.#context.clock.schedule(retryAfterMs(failures), () => this.#request(leader));
  }

  /** Applies a result to the replica. If there are batches to append, `plan` gets the LEO after them. */
  #apply(leader: number, result: LogResult, plan: Map<Replica, number | undefined>): Outcome {
    const replica = this.#context.replicas[result.id];
    // The replica may have left the partition since it asked.
    if (replica?.info.replicas.includes(replica.brokerId) !== true) return 'done';
    try {
      const wasUnproven = replica.source === 'unverified';
      const step = handleFetchResponse(replica, leader, result);
      if (step === 'ignore') return 'done';
      // The published LEO no longer counts. Say so before the log is truncated.
      if (!wasUnproven && replica.source === 'unverified') this.#host.invalidateLeo(replica);
      if (step === 'restarted' || (wasUnproven && replica.source !== 'unverified'))
        this.#host.validateLeo(replica);
      // The log may have been truncated. Publish its LEO, because an election without in-sync replicas
      // compares LEOs.
      if (step === 'refetch') {
        this.#host.logs.restarted(replica);
        return 'done';
      }
      // Move it to the end: a request has a limited number of replicas, and they must not all be waiting
      // ones.
      const fetching = this.#fetching.get(leader);
      if (step === 'wait' && fetching?.delete(replica) === true) fetching.add(replica);
      const isSteady = result.ringPosition === undefined && this.#throttleOf(replica) === undefined;
      plan.set(replica, step === 'append' && isSteady && result.bytes !== undefined ? result.end : undefined);
      return step === 'wait' ? 'wait' : { replica, result };
    } catch (error) {
      this.#host.readFailed(replica, error);
      return 'wait';
    }
  }

  /**
   * The leader sent damaged batches. The replica asks again later, and the others continue in the meantime.
   */
  #pause(leader: number, replica: Replica): void {
    const fetching = this.#fetching.get(leader);
    if (fetching?.delete(replica) !== true) return;
    const times = (this.#damagedAnswers.get(replica) ?? 0) + 1;
    this.#damagedAnswers.set(replica, times);
    this.#context.clock.schedule(retryAfterMs(times), () => {
      // Do nothing if the replica has changed its role since, or has received damaged batches again.
      if (this.#damagedAnswers.get(replica) === times) this.fetch(replica);
    });
  }

  #charge(replica: Replica, bytes: number): void {
    const rate = this.#throttleOf(replica);
    if (rate === undefined) return;
    const fromMs = Math.max(this.#throttledUntilMs, this.#context.clock.nowMs());
    this.#throttledUntilMs = fromMs + (bytes / rate) * 1_000;
  }

  /** Adopts the leader's HWM, as far as this replica has written its log. */
  #learnHwm(replica: Replica): void {
    const { leader, epoch } = replica.info;
    replica.updateHwm(this.#host.peers.tableOf(leader).loadHwmIn(epoch, replica.id));
  }

  /** Returns false if a batch is damaged. The batches before it are staged. */
  #append(replica: Replica, { bytes }: LogResult): boolean {
    this.#learnHwm(replica);
    if (bytes === undefined) return true;
    this.#charge(replica, bytes.length);
    const { log } = replica;
    let isSound = true;
    for (let at = 0; at < bytes.length && isSound; ) {
      const sound = checkBatch(bytes, at, bytes.length - at, bytes.length) === 0;
      const length = sound ? batchBytes(bytes, at) : 0;
      const isAhead = sound && readBaseOffset(bytes, at) > log.leo && !isCompacted(replica.config);
      if (!sound || isAhead || !matchesCrc(bytes, at)) {
        this.#context.metrics.count('corruptFrames');
        isSound = false;
        continue;
      }
      // A batch that begins below the LEO was requested from its middle: the replica already has all of it.
      if (readBaseOffset(bytes, at) >= log.leo) {
        this.#host.logs.add(replica);
        log.append(bytes, at, length);
      }
      at += length;
    }
    return isSound;
  }

  /** Returns to the ring if the leader had no more. Otherwise the replica goes to the end of the queue. */
  #rejoin(replica: Replica, { ringPosition, end }: LogResult): void {
    const { leader } = replica.info;
    const fetching = this.#fetching.get(leader);
    if (fetching?.delete(replica) !== true) return;
    if (ringPosition === undefined || replica.log.leo !== end) {
      fetching.add(replica);
      return;
    }
    replica.source = 'ring';
    this.#host.peers.rejoinRing(leader, ringPosition);
    if (!replica.info.isr.includes(this.#context.id))
      this.#context.notify({ notice: 'caught-up', partition: replica.id });
  }
}

/** Whether the leader's log continues after this result. */
function hasMore({ error, end, logEnd }: LogResult): boolean {
  return error === 'NONE' && end !== undefined && end < logEnd;
}

/** Whether the replica has the whole log, but may not return to the ring yet. */
function isHeldBack({ error, end, logEnd, bytes, ringPosition }: LogResult): boolean {
  return error === 'NONE' && end === logEnd && bytes === undefined && ringPosition === undefined;
}
