import { ringBell } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import type { TopicConfig } from '../common/config.ts';
import type { ErrorCode } from '../common/errors.ts';
import { TICK_INTERVAL_MS } from '../common/limits.ts';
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
import { PartitionTable, type ReadonlyPartitionTable } from '../shared/partition-table.ts';
import { ProgressRow } from '../shared/progress.ts';
import type { ClientConnection } from './api/handler-host.ts';
import type { BrokerContext, BrokerEnvironment, BrokerHost, InboundMessage } from './broker-host.ts';
import { CallbackAppends } from './callback-appends.ts';
import { Commits } from './commits.ts';
import { Messages } from './messages.ts';
import { Meters } from './meters.ts';
import { CatchUp } from './replication/catch-up.ts';
import { Peers } from './replication/peers.ts';
import { ReplicaRoles } from './replication/replica-roles.ts';
import { TailRing } from './replication/tail-ring.ts';
import { DurableLogs } from './storage/durable-logs.ts';
import { LogKeeper } from './storage/log-keeper.ts';
import { ReplicaOpening } from './storage/replica-opening.ts';
import { ReplicaRemoval } from './storage/replica-removal.ts';
import { SegmentDamages } from './storage/segment-damages.ts';

/** A complaint is not repeated within this time: a health check may cause one every second. */
const COMPLAINT_EVERY_MS = 60_000;
/** The most complaints within that time: a port scanner would cause very many. */
const COMPLAINTS_MAX = 10;

/**
 * One broker: its replicas, the ring that it publishes to, the rings that it follows, and its clients. It
 * does its work in passes on its own thread. A pass never blocks.
 *
 * A batch is validated in api/produce.ts. `append` publishes it to the TailRing and stages it in its log. In `pass`,
 * DurableLogs writes it, and Commits raises the HWM once the ISR has it. Each piece of state has one owner:
 *
 *   ReplicaRoles   the list of replicas, and their leader epochs
 *   DurableLogs    the published LEOs and log starts
 *   Commits        a leader's HWM, and the produce requests that wait for it
 *   Peers          the progress of followers, and which of them lag and have to leave an ISR
 *   TailRing       the batches for followers, and when they are woken
 *   CatchUp        the fetches of followers that cannot continue from a ring
 *   LogKeeper      retention and checkpoints
 */
export class Broker implements BrokerHost {
  readonly id: number;
  readonly home: string | undefined;
  readonly clock: Clock;
  readonly steadyClock: SteadyClock;
  readonly arena: ArenaView;
  readonly table: ReadonlyPartitionTable;
  readonly metrics: Meters;
  /** The replicas, indexed by partition id. */
  readonly replicas: BrokerContext['replicas'];
  readonly ring: TailRing;
  readonly logs: DurableLogs;
  readonly notify: (notice: BrokerNotice) => void;
  readonly peers: Peers;
  readonly catchUp: CatchUp;
  readonly peerMessages: BrokerHost['peerMessages'];
  readonly messages: Messages;
  readonly appendOwn: BrokerHost['appendOwn'];
  readonly produce: BrokerHost['produce'];
  readonly injectDiskFault: (condition: DiskCondition) => Promise<void>;
  readonly #wakeThread: () => void;
  readonly #connections = new Map<number, ClientConnection>();
  readonly #commits: Commits;
  readonly #damages: SegmentDamages;
  readonly #keeper: LogKeeper;
  readonly #roles: ReplicaRoles;
  readonly #removal: ReplicaRemoval;
  readonly #endTicks: () => void;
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
    const { id, home, maintenance } = data;
    const { clock } = environment;
    const own = data.brokers.find((addresses) => addresses.id === id) as BrokerAddresses;
    const arena = new ArenaView(data.memory);
    const replicas: (Replica | undefined)[] = [];
    const table = new PartitionTable(arena, own.chunks);
    const context: BrokerContext = {
      id,
      clock,
      steadyClock: new SteadyClock(clock),
      arena,
      kernels: kernelsOver(arena, data.workspace, data.module),
      metrics: new Meters(arena, own.metrics, clock),
      replicas,
      table,
      notify,
      wake: () => this.wake(),
    };
    this.id = id;
    this.home = home?.path;
    this.clock = clock;
    this.steadyClock = context.steadyClock;
    this.arena = arena;
    this.metrics = context.metrics;
    this.replicas = replicas;
    this.table = table;
    this.notify = notify;
    this.#wakeThread = environment.wake ?? (() => ringBell(arena.int32, own.bell / 4));

    // Each part gets the earlier parts that it uses, and callbacks for its calls to later ones.
    const opening = new ReplicaOpening(data, environment, notify, background);
    const logs = new DurableLogs(data.durability, table, {
      settled: this.#settled,
      synced: this.#synced,
      diskFailed: this.#diskFailed,
    });
    const peers = new Peers(
      context,
      {
        logs,
        flush: () => this.flush(),
        readLog: (replica) => this.catchUp.readLog(replica),
        reconnected: (peer) => this.catchUp.reconnected(peer),
      },
      new ProgressRow(arena, own.progress),
      data.network,
    );
    for (const addresses of data.brokers) if (addresses.id !== id) peers.add(addresses);
    const ring = new TailRing(context, own, () => peers.ringFollowers());
    const appends = new CallbackAppends(this, context.wake);
    const commits = new Commits(context, table, logs, peers, (client) =>
      client === appends.client ? appends : this.#connections.get(client),
    );
    const catchUp = new CatchUp(
      context,
      {
        logs,
        peers,
        ring,
        hasWork: this.hasWork,
        serveMessage: this.serveMessage,
        flush: () => this.flush(),
        readFailed: (replica, error) => this.readFailed(replica, error),
        validateLeo: (replica) => this.#roles.validateLeo(replica),
        invalidateLeo: (replica) => this.#roles.invalidateLeo(replica),
        followLogStarts: () => this.#keeper.followLogStarts(),
      },
      data.peers,
    );
    const damages = new SegmentDamages(context, logs, catchUp);
    this.logs = logs;
    this.peers = peers;
    this.ring = ring;
    this.catchUp = catchUp;
    this.#commits = commits;
    this.#damages = damages;
    this.#roles = new ReplicaRoles(context, { replicas, table, opening, logs, peers, commits, catchUp });
    this.#keeper = new LogKeeper(context, {
      opening,
      logs,
      peers,
      catchUp,
      damages,
      background,
      home,
      maintenance,
    });
    this.#removal = new ReplicaRemoval(logs, this.#keeper, opening);
    this.#removal.sweep();

    this.injectDiskFault = (condition) => opening.injectDiskFault(condition);
    this.appendOwn = appends.appendOwn;
    this.produce = appends.produce;
    this.peerMessages = catchUp.messages;
    this.messages = new Messages(this, data, environment, () => this.wake());
    this.#endTicks = this.clock.every(TICK_INTERVAL_MS, this.#tick);
  }

  /** Whether producers wait for a sync. Only the event loop can report its end. */
  get isSyncing(): boolean {
    return this.logs.isSyncing;
  }

  readonly replicaOf = (topic: string, partition: number) => this.#roles.named(topic, partition);

  readonly mayHaveBeenReplaced = (replica: Replica): boolean => this.peers.mayHaveLeft(replica);

  /** A broker has started or restarted, with new memory. Its logs are read through the port. */
  peerJoined(addresses: BrokerAddresses, port: Port | undefined): void {
    this.peers.add(addresses);
    this.catchUp.connect(addresses.id, port);
    this.#commits.markDirty();
  }

  /** A broker was removed from the cluster: its memory must not be used any more. */
  peerLeft(brokerId: number): void {
    this.peers.remove(brokerId);
    this.catchUp.disconnect(brokerId);
  }

  readonly hasWork = (): boolean => {
    if (this.#isPassDue || this.#commits.isDirty || this.peers.hasNews()) return true;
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
    this.ring.wakeFollowers();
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
    this.#commits.watch(replica);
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

  /**
   * Writes the staged batches, and publishes the new LEOs; with `fsync` only after the sync. Returns false if the
   * ring had already overwritten some of them: their logs drop all that was staged.
   */
  flush(): boolean {
    this.ring.written();
    return this.logs.flush();
  }

  readFailed(replica: Replica, error: unknown): ErrorCode {
    this.#isMidway = true;
    const code = this.#damages.readFailed(replica, error);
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
    return this.#roles.assign(partitions, areAll).finally(() => this.#keeper.saveForgotten());
  }

  lead(assignments: readonly LeaderAssignment[]): void {
    this.#roles.lead(assignments);
    this.peers.updateAwaited();
    this.#commits.markDirty();
  }

  /** Takes no more records for these partitions. Resolves when their next leaders have all of them. */
  handOver(partitions: readonly PartitionInfo[]): Promise<void> {
    this.wake();
    return this.#commits.handOver(partitions);
  }

  reform(partitions: readonly PartitionInfo[]): Promise<OpenedReplica[]> {
    const mended = this.#roles.reform(partitions);
    this.peers.updateAwaited();
    this.#commits.markDirty();
    return mended;
  }

  admit(partition: number, epoch: number, follower: number): boolean {
    return this.#roles.admit(partition, epoch, follower);
  }

  add(partitions: readonly PartitionAssignment[]): Promise<OpenedReplica[]> {
    return this.#roles.add(partitions).finally(() => this.#keeper.saveForgotten());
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
    this.#commits.markDirty();
  }

  /**
   * Deletes the records before `offset` from a partition led here and from its followers; -1 stands for the
   * HWM.
   */
  deleteRecords(partition: number, offset: number, timeoutMs: number): Promise<DeletedRecords> {
    return this.#keeper.deleteRecords(this.replicas[partition], offset, timeoutMs);
  }

  /** Sets a damaged segment aside, to fetch it from the leader again. This replica must not be in the ISR. */
  heal(partition: number): HealedSegment | undefined {
    return this.#damages.heal(this.replicas[partition]);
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
    await this.#keeper.close();
  }

  readonly refreshHwm = (replica: Replica): void => this.peers.refreshHwm(replica);

  readonly readWaits = (replica: Replica): void => this.peers.readWaits(replica);

  #commit(): boolean {
    if (this.peers.refresh()) this.#commits.markDirty();
    return this.#commits.advance();
  }

  /** Runs a few times a second: fails requests that have timed out, and reports followers that lag. */
  readonly #tick = (): void => {
    this.steadyClock.tick();
    this.messages.tick();
    const nowMs = this.clock.nowMs();
    const led = this.#commits.expire(nowMs);
    this.peers.maybeShrinkIsrs(nowMs, led);
    this.#sendAnswers();
  };

  readonly #settled = (replica: Replica): void => {
    if (replica.isLeader) {
      this.#commits.becameDurable(replica);
      return;
    }
    this.#settledAtMs = this.clock.nowMs();
    replica.unpublished.drain(replica.durableEnd, this.#recordLag);
    this.peers.noteProgress(replica.info.leader);
  };

  /** Schedules a pass. */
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
    this.#commits.stop();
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
}
