import type { Kernels } from '../../../native-free/kernels/index.ts';
import { ringBell } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import type { TopicConfig } from '../common/config.ts';
import type { ErrorCode } from '../common/errors.ts';
import { RING_EVERY_BYTES, TICK_EVERY_MS } from '../common/limits.ts';
import type { DiskCondition } from '../common/status-types.ts';
import type { PartitionInfo } from '../common/types.ts';
import { SteadyClock } from '../common/wall-time.ts';
import { isInternalTopic } from '../core/coordinator-partition.ts';
import type { PendingBatch } from '../core/replication/commit-queue.ts';
import type { Replica } from '../core/replication/replica.ts';
import { nextOffset } from '../log/batch/record-batch.ts';
import type { DiskError } from '../log/files/disk.ts';
import { missingPart } from '../platform/file-disk.ts';
import type { Clock, Port } from '../platform/ports.ts';
import type { BackgroundClient } from '../pool/background-client.ts';
import { ArenaView, kernelsOver } from '../shared/arena.ts';
import type {
  BrokerAddresses,
  BrokerNotice,
  BrokerThreadData,
  DeletedRecords,
  HealedSegment,
  LeaderAssignment,
  OpenedReplica,
  PartitionAssignment,
} from '../shared/control-messages.ts';
import { PartitionTable } from '../shared/partition-table.ts';
import { ProgressRow } from '../shared/progress.ts';
import type { ClientConnection } from './api/handler-host.ts';
import type { BrokerEnvironment, BrokerHost, BrokerParts, InboundMessage } from './broker-host.ts';
import { CallbackAppends } from './callback-appends.ts';
import { Commits } from './commits.ts';
import { Messages } from './messages.ts';
import { Meters } from './meters.ts';
import { CatchUp } from './replication/catch-up.ts';
import { Peers } from './replication/peers.ts';
import { ReplicaRoles } from './replication/replica-roles.ts';
import { TailRing } from './replication/tail-ring.ts';
import { DurableLogs } from './storage/durable-logs.ts';
import { deleteRecords, LogKeeper } from './storage/log-keeper.ts';
import { ReplicaOpening } from './storage/replica-opening.ts';
import { ReplicaRemoval } from './storage/replica-removal.ts';

/** A complaint is not repeated within this time: a health check may cause one every second. */
const COMPLAINT_EVERY_MS = 60_000;
/** The most complaints within that time: a port scanner would cause very many. */
const COMPLAINTS_MAX = 10;

/**
 * One broker: its replicas, the ring that it publishes to, the rings that it follows, and its clients. It
 * does its work in passes on its own thread. A pass never blocks.
 */
export class Broker implements BrokerParts {
  readonly id: number;
  readonly home: string | undefined;
  readonly clock: Clock;
  readonly steadyClock: SteadyClock;
  readonly arena: ArenaView;
  readonly kernels: Kernels;
  readonly table: PartitionTable;
  readonly metrics: Meters;
  /** The replicas, indexed by partition id. */
  readonly replicas: (Replica | undefined)[] = [];
  readonly ring: TailRing;
  readonly logs: DurableLogs;
  readonly keeper: LogKeeper;
  readonly notify: (notice: BrokerNotice) => void;
  readonly peers: Peers;
  readonly catchUp: CatchUp;
  readonly peerMessages: BrokerHost['peerMessages'];
  readonly commits: Commits;
  readonly messages: Messages;
  readonly appendOwn: BrokerHost['appendOwn'];
  readonly produce: BrokerHost['produce'];
  readonly injectDiskFault: (condition: DiskCondition) => Promise<void>;
  readonly #wakeThread: () => void;
  readonly #connections = new Map<number, ClientConnection>();
  readonly #roles: ReplicaRoles;
  readonly #removal: ReplicaRemoval;
  readonly #endTicks: () => void;
  #diskState: 'sound' | 'failed' = 'sound';
  /** Something was done on the event loop, and a pass has to write or send it. */
  #isPassDue = false;
  /** True while replication or a log is being changed. It stays true after an exception. */
  #isMidway = false;
  /** Maps the kind of a warning to when the broker last gave it. */
  readonly #complainedAtMs = new Map<string, number>();
  /** When the batches whose lag is being recorded became durable. The clock is read once for all of them. */
  #settledAtMs = 0;

  /** `notify` posts to the main thread. Without `background` all work is done on this thread. */
  constructor(
    data: Omit<BrokerThreadData, 'heartbeat'>,
    environment: BrokerEnvironment,
    notify: (notice: BrokerNotice) => void,
    background?: BackgroundClient,
  ) {
    this.id = data.id;
    this.home = data.home?.path;
    this.clock = environment.clock;
    this.steadyClock = new SteadyClock(environment.clock);
    this.arena = new ArenaView(data.memory);
    this.kernels = kernelsOver(this.arena, data.workspace, data.module);
    const own = data.brokers.find(({ id }) => id === data.id) as BrokerAddresses;
    this.#wakeThread = environment.wake ?? (() => ringBell(this.arena.int32, own.bell / 4));
    this.ring = new TailRing(this.arena, this.kernels, this.clock, own);
    this.table = new PartitionTable(this.arena, own.chunks);
    this.logs = new DurableLogs(data.durability, this.table, {
      settled: this.#settled,
      synced: this.#synced,
      diskFailed: this.#diskFailed,
    });
    this.notify = notify;
    const opening = new ReplicaOpening(data, environment, notify, background);
    this.#roles = new ReplicaRoles(this, opening);
    this.injectDiskFault = (condition) => opening.injectDiskFault(condition);
    this.keeper = new LogKeeper(this, opening, data, notify, background);
    this.#removal = new ReplicaRemoval(this, opening);
    this.#removal.sweep();
    this.peers = new Peers(this, new ProgressRow(this.arena, own.progress), data.network);
    const appends = new CallbackAppends(this, () => this.wake());
    this.appendOwn = appends.appendOwn;
    this.produce = appends.produce;
    this.commits = new Commits(this, this.peers, (client) =>
      client === appends.client ? appends : this.#connections.get(client),
    );
    this.metrics = new Meters(this.arena, own.metrics, this.clock);
    for (const addresses of data.brokers) {
      if (addresses.id !== data.id) this.peers.add(addresses);
    }
    this.messages = new Messages(this, data, environment, () => this.wake());
    this.catchUp = new CatchUp(this, data.peers);
    this.peerMessages = this.catchUp.messages;
    this.#endTicks = this.clock.every(TICK_EVERY_MS, this.#tick);
  }

  /** Whether producers wait for a sync. Only the event loop can report its end. */
  get isSyncing(): boolean {
    return this.logs.isSyncing;
  }

  get isDiskFailed(): boolean {
    return this.#diskState === 'failed';
  }

  readonly replicaOf = (topic: string, partition: number) => this.#roles.named(topic, partition);

  readonly mayHaveBeenReplaced = (replica: Replica): boolean => this.peers.mayHaveLeft(replica);

  /** A broker has started or restarted, with new memory. Its logs are read through the port. */
  peerJoined(addresses: BrokerAddresses, port: Port | undefined): void {
    this.peers.add(addresses);
    this.catchUp.connect(addresses.id, port);
    this.commits.arePossible = true;
  }

  /** A broker was removed from the cluster: its memory must not be used any more. */
  peerLeft(brokerId: number): void {
    this.peers.remove(brokerId);
    this.catchUp.disconnect(brokerId);
  }

  readonly hasWork = (): boolean => {
    if (this.#isPassDue || this.commits.arePossible || this.peers.hasNews()) return true;
    if (!this.isThrottled)
      for (const connection of this.#connections.values()) if (connection.hasWork()) return true;
    return false;
  };

  /**
   * Whether requests have to wait until the followers have caught up, so that even a producer with acks 0
   * cannot drive a leader far ahead of them. A follower that makes no progress for a while does not count.
   */
  get isThrottled(): boolean {
    return this.peers.areFollowersBehind(this.ring.position);
  }

  /** Looks once for work of every kind. Returns whether there was any. */
  pass(): boolean {
    let worked = false;
    this.#isPassDue = false;
    if (!this.isThrottled)
      for (const connection of this.#connections.values()) if (connection.serve()) worked = true;
    if (this.ring.unrungBytes > 0) this.#ringFollowers();
    // Followers read the ring while the logs write. Nothing is answered or committed before it is written
    // here.
    this.flush();
    if (this.#commit()) worked = true;
    for (const { tail, isLinked } of this.peers.all) {
      if (!isLinked || !tail.pass()) continue;
      worked = true;
      // Clients wait for commits, so check the followers' progress after each piece of work.
      this.#commit();
    }
    this.peers.answerReads();
    this.#sendAnswers();
    return worked;
  }

  readonly prepare = (bytes: Uint8Array, at: number, length: number): number => {
    this.#isMidway = true;
    if (this.ring.isFull) this.flush();
    const crc = this.ring.prepare(bytes, at, length);
    this.#isMidway = false;
    return crc;
  };

  append(
    replica: Replica,
    length: number,
    client: number,
    correlation: number,
    waitsFor: PendingBatch['waitsFor'],
    timeoutMs: number,
  ): void {
    this.#isMidway = true;
    const { log } = replica;
    const baseOffset = log.leo;
    const appendedAtMs = this.clock.nowMs();
    const large = this.ring.publishLarge(replica, appendedAtMs);
    const bytes = large ?? this.arena.bytes;
    const batch = large === undefined ? this.ring.publish(replica, length, appendedAtMs) : 0;
    if (this.ring.unrungBytes >= RING_EVERY_BYTES) this.#ringFollowers();

    // Add the request before the log appends: if that fails, this client gets the error together with all
    // others.
    replica.pending.push({
      nextOffset: nextOffset(bytes, batch),
      baseOffset,
      appendedAtMs,
      client,
      correlation,
      waitsFor,
      deadlineMs: appendedAtMs + timeoutMs,
    });
    this.commits.watch(replica);
    try {
      log.append(bytes, batch, length);
      this.metrics.appended(replica.traffic, log.leo - baseOffset, length);
      this.logs.add(replica);
    } catch (error) {
      this.logs.failed(error);
    }
    this.#isMidway = false;
  }

  readonly metadata: BrokerHost['metadata'] = () => this.messages.metadata();

  readonly serveMessage = (message: InboundMessage, respond: (response: Buffer) => void): void =>
    this.messages.serve(message, respond);

  flush(): boolean {
    this.ring.written();
    return this.logs.flush();
  }

  readFailed(replica: Replica, error: unknown): ErrorCode {
    this.#isMidway = true;
    const code = this.keeper.maintenance.readFailed(replica, error);
    this.#isMidway = false;
    return code;
  }

  requestFailed(api: string, error: unknown): void {
    if (this.#isMidway) throw error;
    const what = error instanceof Error ? error.stack : error;
    this.complain(api, `Broker ${this.id} could not serve a request for ${api}, and goes on. ${what}`);
  }

  attach(connection: ClientConnection): void {
    this.#connections.set(connection.client, connection);
  }

  complain(kind: string, message: string): void {
    const nowMs = this.clock.nowMs();
    for (const [known, atMs] of this.#complainedAtMs)
      if (nowMs - atMs >= COMPLAINT_EVERY_MS) this.#complainedAtMs.delete(known);
    if (this.#complainedAtMs.has(kind) || this.#complainedAtMs.size >= COMPLAINTS_MAX) return;
    this.#complainedAtMs.set(kind, nowMs);
    this.notify({ notice: 'warning', message });
  }

  detach(client: number): void {
    this.#connections.get(client)?.close();
    this.#connections.delete(client);
    this.messages.clientEnded(client);
  }

  cut(client: number, why: string): void {
    // The requests before the invalid one still get their answers.
    this.#connections.get(client)?.flush();
    this.detach(client);
    this.notify({ notice: 'link-cut', client, why });
  }

  assign(
    partitions: readonly PartitionAssignment[],
    chunks: ReadonlyMap<number, readonly number[]>,
    areAll = false,
  ): Promise<OpenedReplica[]> {
    for (const [brokerId, addresses] of chunks) this.peers.tableOf(brokerId).extendTo(addresses);
    if (partitions.some(({ info }) => isInternalTopic(info.topic))) void this.messages.prepare();
    return this.#roles.assign(partitions, areAll).finally(() => this.keeper.saveForgotten());
  }

  lead(assignments: readonly LeaderAssignment[]): void {
    this.#roles.lead(assignments);
    this.peers.updateAwaited();
    this.commits.arePossible = true;
  }

  /** Takes no more records for these partitions. Resolves when their next leaders have all of them. */
  handOver(partitions: readonly PartitionInfo[]): Promise<void> {
    this.wake();
    return this.commits.handOver(partitions);
  }

  reform(partitions: readonly PartitionInfo[]): Promise<OpenedReplica[]> {
    const mended = this.#roles.reform(partitions);
    this.peers.updateAwaited();
    this.commits.arePossible = true;
    return mended;
  }

  admit(partition: number, epoch: number, follower: number): boolean {
    const isIn = this.#roles.admit(partition, epoch, follower);
    const peer = this.peers.get(follower);
    if (isIn && peer !== undefined) peer.isAwaited = true;
    return isIn;
  }

  add(partitions: readonly PartitionAssignment[]): Promise<OpenedReplica[]> {
    return this.#roles.add(partitions).finally(() => this.keeper.saveForgotten());
  }

  /** Resolves when a topic of the same name can be created. */
  remove(partitions: readonly number[], haveMoved: boolean): Promise<void> {
    const reason = haveMoved ? 'NOT_LEADER_OR_FOLLOWER' : 'UNKNOWN_TOPIC_OR_PARTITION';
    return this.#roles.remove(partitions, reason, (...ended) => this.#removal.remove(...ended));
  }

  /** Deletes the directories of partitions that no longer exist. Called before any log is opened. */
  discard(directories: ReadonlyMap<string, string>): void {
    this.#removal.discard(directories);
  }

  async configure(partitions: readonly number[], config: TopicConfig): Promise<void> {
    await this.#roles.configure(partitions, config);
    this.commits.arePossible = true;
  }

  /**
   * Deletes the records before `offset` from a partition led here and from its followers; -1 stands for the
   * HWM.
   */
  deleteRecords(partition: number, offset: number, timeoutMs: number): Promise<DeletedRecords> {
    return deleteRecords(this.keeper, this.replicas[partition], offset, timeoutMs);
  }

  /** Sets a damaged segment aside, to fetch it from the leader again. This replica must not be in the ISR. */
  heal(partition: number): HealedSegment | undefined {
    return this.keeper.maintenance.damages.heal(this.replicas[partition]);
  }

  /** Releases everything that keeps the thread alive, and leaves the logs in order. */
  async close(): Promise<void> {
    this.#endTicks();
    this.flush();
    this.logs.close();
    this.#sendAnswers();
    for (const connection of this.#connections.values()) connection.close();
    this.#connections.clear();
    this.messages.close();
    this.catchUp.close();
    await this.#roles.close();
    await this.#removal.close();
    await this.keeper.close();
  }

  readonly refreshHwm = (replica: Replica): void => this.peers.refreshHwm(replica);

  readonly readWaits = (replica: Replica): void => this.peers.readWaits(replica);

  #commit(): boolean {
    if (this.peers.refresh(this.catchUp)) this.commits.arePossible = true;
    return this.commits.advance();
  }

  /** Runs a few times a second: fails requests that have timed out, and reports followers that lag. */
  readonly #tick = (): void => {
    this.steadyClock.tick();
    this.messages.tick();
    const nowMs = this.clock.nowMs();
    const led = this.commits.expire(nowMs);
    this.peers.checkLag(nowMs, led, ({ id, info }, followers) =>
      this.notify({ notice: 'lagging', partition: id, epoch: info.epoch, followers }),
    );
    this.#sendAnswers();
  };

  readonly #settled = (replica: Replica): void => {
    if (replica.isLeader) {
      this.commits.becameDurable(replica);
      return;
    }
    this.#settledAtMs = this.clock.nowMs();
    replica.taken.settle(replica.durableEnd, this.#recordLag);
    this.peers.noteProgress(replica.info.leader);
  };

  wake(): void {
    this.#isPassDue = true;
    this.#wakeThread();
  }

  readonly #recordLag = (appendedAtMs: number): void => {
    this.metrics.lagFollower.record(this.#settledAtMs - appendedAtMs);
  };

  /** After a sync, on the event loop: reports progress to the leaders, commits, and sends answers. */
  readonly #synced = (): void => {
    this.peers.reportAllProgress();
    this.#commit();
    this.#sendAnswers();
  };

  /**
   * Fails all requests, and reports the error to the main thread, which removes the broker from every ISR.
   */
  readonly #diskFailed = (error: DiskError): void => {
    if (this.#diskState === 'failed') return;
    this.#diskState = 'failed';
    this.commits.stop();
    this.#roles.takeOffline();
    this.#sendAnswers();
    const isLost = error.code === 'ENOENT';
    const why = isLost ? `${missingPart(error.path)} was deleted or moved` : 'its disk failed';
    const message = `Broker ${this.id} has taken its partitions offline because ${why} (${error.message}).`;
    this.notify({ notice: 'disk-failed', code: error.code, message });
  };

  /** Sends all answers since the last call, with one ring for each client. */
  #sendAnswers(): void {
    for (const connection of this.#connections.values()) connection.flush();
  }

  #ringFollowers(): void {
    this.ring.unrungBytes = 0;
    this.peers.ringFollowers();
  }
}
