import { forceWake, ringBytes, wakeSleeper } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { reportUnhandled, TidemarkError } from '../common/errors.ts';
import { BROKER_STOP_TIMEOUT_MS, MIN_RESTART_FREE_BYTES, PARTITIONS_PER_CHUNK } from '../common/limits.ts';
import type { DiskCondition } from '../common/status-types.ts';
import type {
  Durability,
  GroupSettings,
  PartitionInfo,
  ReplicaFetchSettings,
  TransactionSettings,
} from '../common/types.ts';
import type { LogEnd } from '../core/metadata/startup-election.ts';
import type { DiskError } from '../log/files/disk.ts';
import type { DiskSpace } from '../platform/disk-space.ts';
import type { Port } from '../platform/ports.ts';
import { withTimeout } from '../platform/timers.ts';
import type { Background } from '../pool/background.ts';
import type { Arena } from '../shared/arena.ts';
import type { ClusterHandle } from '../shared/attach-channel.ts';
import type {
  BrokerAddresses,
  BrokerLogDir,
  MaintenanceSettings,
  OpenedReplica,
  PartitionAssignment,
} from '../shared/control-messages.ts';
import {
  COORDINATOR_SIDE,
  HEARTBEAT_BYTES,
  Heartbeat,
  NETWORK_PARTITIONS_BYTES,
  NetworkPartitions,
} from '../shared/heartbeat.ts';
import { METRICS_BYTES, Metrics } from '../shared/metrics.ts';
import { type LedHwm, PARTITION_CHUNK_BYTES, PartitionTable } from '../shared/partition-table.ts';
import { PROGRESS_BYTES } from '../shared/progress.ts';
import { BrokerHandle, type HandleOwner } from './broker-handle.ts';
import type { ClusterEnvironment } from './environment.ts';

const BELL_BYTES = 128;
const NO_LOG: LogEnd = { leo: 0, lastEpoch: -1 };
/** How many exited incarnations of one broker may still hold memory. */
const MAX_RETIRING_INCARNATIONS = 4;

/** One incarnation of a broker: its thread, and the shared memory that the thread uses. */
export interface BrokerIncarnation {
  readonly handle: BrokerHandle;
  readonly addresses: BrokerAddresses & { readonly chunks: number[] };
  readonly workspace: number;
  readonly table: PartitionTable;
  readonly metrics: Metrics;
  readonly heartbeat: Heartbeat;
  readonly heartbeatAt: number;
}

export interface BrokerRegistryOptions {
  readonly environment: ClusterEnvironment;
  readonly arena: Arena;
  readonly module: WebAssembly.Module;
  readonly durability: Durability;
  readonly background: Background;
  readonly owner: HandleOwner;
  readonly groups: GroupSettings;
  readonly transactions: TransactionSettings;
  readonly replicaFetch: ReplicaFetchSettings;
  readonly cluster: ClusterHandle;
  readonly maintenance: Partial<MaintenanceSettings> | undefined;
  logDirOf(broker: number): BrokerLogDir | undefined;
}

/**
 * Holds the threads of a cluster's brokers, and their shared memory.
 *
 * Each start of a broker creates a new incarnation: a thread with its own zeroed memory. The memory is released after
 * the thread has exited and every other broker has confirmed that it no longer reads there. A hung broker cannot
 * confirm. So if a broker has MAX_RETIRING_INCARNATIONS unreleased incarnations, its next start has to wait.
 */
export class BrokerRegistry {
  readonly #options: BrokerRegistryOptions;
  readonly #startId: string;
  readonly #networkAt: number;
  /** Which brokers are isolated from each other and from the coordinator. */
  readonly network: NetworkPartitions;
  /** How many partition ids the brokers' partition tables must hold. */
  partitionCount = 0;
  readonly #byId = new Map<number, BrokerIncarnation>();
  /** Maps a broker to its exited incarnations whose memory is not released yet. */
  readonly #retiring = new Map<number, Set<Promise<void>>>();
  /**
   * Maps a broker id to the address of the bell that wakes the broker. The bell is kept across restarts, so a
   * notification that was meant for an earlier thread causes only a spurious wakeup.
   */
  readonly #bells = new Map<number, number>();
  /** Maps a partition to the HWM of its latest leader, as saved by saveHwms(). */
  readonly #hwms = new Map<number, LedHwm>();
  /** Injected disk faults by broker id. */
  readonly #diskFaults = new Map<number, DiskCondition>();
  #incarnations = 0;
  #lastNetworkSide = COORDINATOR_SIDE;

  constructor(options: BrokerRegistryOptions) {
    this.#options = options;
    this.#startId = options.environment.newUuid();
    this.#networkAt = options.arena.allocate(NETWORK_PARTITIONS_BYTES);
    this.network = new NetworkPartitions(options.arena, this.#networkAt);
  }

  get ids(): number[] {
    return [...this.#byId.keys()];
  }

  get all(): BrokerIncarnation[] {
    return [...this.#byId.values()];
  }

  /** Brokers whose threads accept requests, including those whose disk has failed. */
  get alive(): BrokerIncarnation[] {
    return this.all.filter(({ handle }) => handle.isAlive);
  }

  find(id: number): BrokerIncarnation | undefined {
    return this.#byId.get(id);
  }

  get(id: number): BrokerIncarnation {
    const broker = this.#byId.get(id);
    if (broker === undefined) throw new TidemarkError('INVALID_ARGUMENT', `There is no broker ${id}.`);
    return broker;
  }

  /** Returns the broker if it accepts requests, sends heartbeats and has a working disk. */
  running(id: number): BrokerHandle | undefined {
    const handle = this.#byId.get(id)?.handle;
    return handle?.isRunning === true ? handle : undefined;
  }

  /** Returns the end of a broker's log of a partition, as the broker last published it. */
  logEnd(id: number, partition: number): LogEnd {
    const { table } = this.get(id);
    return partition < table.chunkCount * PARTITIONS_PER_CHUNK ? table.loadEnd(partition) : NO_LOG;
  }

  /**
   * Saves the HWMs of these partitions before a broker restarts. The restart releases the broker's old partition table,
   * which may hold the only copy of an HWM.
   */
  saveHwms(partitions: Iterable<Pick<PartitionInfo, 'id' | 'replicas'>>): void {
    for (const { id, replicas } of partitions) {
      let newest = this.#hwms.get(id) ?? { epoch: -1, hwm: 0 };
      for (const broker of replicas) {
        const table = this.#byId.get(broker)?.table;
        if (table === undefined || id >= table.chunkCount * PARTITIONS_PER_CHUNK) continue;
        const led = table.loadLedHwm(id);
        if (led.epoch >= newest.epoch) newest = led;
      }
      this.#hwms.set(id, newest);
    }
  }

  /** Returns the partition's HWM at the last saveHwms(). */
  hwmOf(partition: number): number {
    return this.#hwms.get(partition)?.hwm ?? 0;
  }

  diskFaultOf(id: number): DiskCondition | undefined {
    return this.#diskFaults.get(id);
  }

  /** Whether a stop, a kill or an injected fault explains why the broker does not run. */
  isDownOnPurpose(id: number): boolean {
    const broker = this.find(id);
    if (broker === undefined || this.#diskFaults.has(id)) return true;
    const { state, wasKilled, hadDiskFault } = broker.handle;
    if (state === 'failed') return wasKilled;
    if (state === 'offline') return hadDiskFault;
    if (state === 'fenced') return broker.heartbeat.isPaused || !this.network.isWithCoordinator(id);
    return true;
  }

  /** Measures the disk that holds a broker's files. Memory counts as unlimited. */
  diskSpaceOf(id: number): DiskSpace {
    const { logDirOf, environment } = this.#options;
    if (this.#diskFaults.get(id) === 'full') return { disk: `full ${id}`, freeBytes: 0 };
    const logDir = logDirOf(id);
    return logDir === undefined
      ? { disk: 'memory', freeBytes: Number.POSITIVE_INFINITY }
      : environment.diskSpaceAt(logDir.path);
  }

  /** Whether a broker is offline, or will be at its next write because the disk is full. */
  hasFailedDisk(id: number): boolean {
    const offline = this.all.filter(({ handle }) => handle.state === 'offline');
    if (offline.some(({ handle }) => handle.id === id)) return true;
    return offline.length > 0 && this.diskSpaceOf(id).freeBytes < MIN_RESTART_FREE_BYTES;
  }

  /**
   * Starts these brokers together, so that each is connected to all others from the beginning.
   *
   * `faults` lists the brokers whose directories could not be checked or used. Such a broker starts offline, with an
   * injected disk fault that keeps it from changing its directory.
   */
  async startAll(ids: readonly number[], faults?: ReadonlyMap<number, DiskError>): Promise<void> {
    const ports = connectPeers(ids, this.#options.environment.connect);
    const all = ids.map((id) => this.#allocate(id));
    for (const addresses of all) {
      const { id } = addresses;
      const fault = faults?.get(id);
      const { handle } = this.#spawn(
        addresses,
        all,
        ports.get(id) as Map<number, Port>,
        undefined,
        fault && 'failing',
      );
      if (fault !== undefined)
        handle.markOffline({
          code: fault.code,
          message: `Broker ${id} is offline, because its directory cannot be used: ${fault.message}.`,
        });
    }
    await Promise.all(this.all.map(({ handle }) => handle.started()));
  }

  /**
   * Resolves when the broker's previous thread has exited, and fewer than MAX_RETIRING_INCARNATIONS of its earlier
   * threads still hold memory.
   */
  async waitUntilStartable(id: number): Promise<void> {
    const { clock } = this.#options.environment;
    const timeoutError = (): TidemarkError =>
      new TidemarkError(
        'BROKER_FAILED',
        `Broker ${id} cannot start yet: another broker does not respond, and may still be reading the memory of its previous thread. Try again later.`,
      );
    for (let kept = this.#retiring.get(id); kept !== undefined && kept.size >= MAX_RETIRING_INCARNATIONS; )
      await withTimeout(clock, Promise.race(kept), BROKER_STOP_TIMEOUT_MS, timeoutError);
    await this.#byId.get(id)?.handle.exited;
  }

  /** Starts a thread for a broker. Before a restart, await waitUntilStartable(). */
  start(id: number, logDir: BrokerLogDir | undefined): BrokerIncarnation {
    const { connect } = this.#options.environment;
    const previous = this.#byId.get(id);
    const others = this.all.filter(({ handle }) => handle.id !== id && !handle.hasEnded);
    const ports = new Map<number, Port>();
    const theirs = others.map(({ handle }): [BrokerHandle, Port] => {
      const [port, theirs] = connect();
      ports.set(handle.id, port);
      return [handle, theirs];
    });
    const addresses = this.#allocate(id);
    const known = this.all.filter(({ handle }) => handle.id !== id).map((broker) => broker.addresses);
    const broker = this.#spawn(addresses, [...known, addresses], ports, logDir);
    const notified = theirs.map(([handle, port]) =>
      handle.request({ type: 'peer-joined', addresses, port }, Number.POSITIVE_INFINITY),
    );
    // The request fails if the peer exits, and then the peer no longer needs to know about the new broker.
    for (const each of notified) each.catch(() => undefined);
    if (previous !== undefined) this.#retire(previous, notified);
    return broker;
  }

  /** Removes a broker once its thread has exited. */
  async remove(id: number): Promise<void> {
    const broker = this.get(id);
    await broker.handle.exited;
    this.#byId.delete(id);
    this.#diskFaults.delete(id);
    this.network.moveToSide([id], COORDINATOR_SIDE);
    const others = this.all.filter(({ handle }) => !handle.hasEnded);
    const notified = others.map(({ handle }) =>
      handle.request({ type: 'peer-left', broker: id }, Number.POSITIVE_INFINITY),
    );
    this.#retire(broker, notified);
  }

  /** Grows every broker's table to hold all partitions. Returns the chunks of each table. */
  extendTables(): Map<number, readonly number[]> {
    const chunks = new Map<number, readonly number[]>();
    for (const { handle, table, addresses } of this.all) {
      this.#extend(addresses.chunks);
      table.extendTo(addresses.chunks);
      chunks.set(handle.id, [...addresses.chunks]);
    }
    return chunks;
  }

  /**
   * Sends these partitions to the brokers that are alive or fenced, with the addresses of the extended partition
   * tables. Returns the replicas that each broker opened. Does not wait for fenced brokers.
   *
   * Rejects if a broker's request fails, unless `mayFail` returns true for that broker. The broker then counts as
   * having opened no replicas.
   */
  async assign(
    partitions: readonly PartitionAssignment[],
    timeoutMs: number,
    {
      mayFail = () => false,
      isComplete = false,
    }: { mayFail?(broker: number): boolean; isComplete?: boolean } = {},
  ): Promise<Map<number, Map<number, OpenedReplica>>> {
    const request = { type: 'partitions', partitions, chunks: this.extendTables(), isComplete } as const;
    const openedByBroker = new Map<number, Map<number, OpenedReplica>>();
    for (const { handle } of this.all)
      if (handle.state === 'fenced') handle.request(request, Number.POSITIVE_INFINITY).catch(() => undefined);
    const responses = await Promise.allSettled(
      this.alive.map(async ({ handle }) => {
        const opened = await handle.request(request, timeoutMs).catch((error) => {
          if (mayFail(handle.id)) return [];
          throw error;
        });
        openedByBroker.set(handle.id, new Map(opened.map((each) => [each.id, each])));
      }),
    );
    // An error is thrown only after all requests have settled, so that no broker is still opening its logs.
    const failed = responses.find(({ status }) => status === 'rejected');
    if (failed?.status === 'rejected') throw failed.reason;
    return openedByBroker;
  }

  /** Blocks a broker's thread until resume(). */
  pause(id: number): void {
    const { heartbeat, addresses } = this.get(id);
    heartbeat.pause();
    // A sleeping thread must wake up to see that it is paused.
    wakeSleeper(this.#options.arena.int32, addresses.bell / 4);
  }

  resume(id: number): void {
    this.get(id).heartbeat.resume();
  }

  /**
   * Isolates these brokers, as a group, from all other brokers and from the coordinator. Brokers within a group can
   * still reach each other. Each call forms a new group, and takes its brokers out of any earlier group.
   */
  isolate(ids: readonly number[]): void {
    const brokers = ids.map((id) => this.get(id));
    this.#lastNetworkSide += 1;
    this.network.moveToSide(ids, this.#lastNetworkSide);
    for (const { handle } of brokers) handle.messages.hold();
    this.wakeAll();
  }

  /** Reconnects all brokers, and delivers the messages that were held back. */
  reconnect(): void {
    this.network.moveToSide(this.ids, COORDINATOR_SIDE);
    for (const { handle } of this.all) handle.messages.release();
    this.wakeAll();
  }

  /** Puts a broker's disk into this condition, for the running incarnation and all later ones. */
  async injectDiskFault(id: number, condition: DiskCondition): Promise<void> {
    const { handle } = this.get(id);
    handle.hadDiskFault ||= condition !== 'healthy' || this.#diskFaults.has(id);
    if (condition === 'healthy') this.#diskFaults.delete(id);
    else this.#diskFaults.set(id, condition);
    if (handle.hasEnded) return;
    await handle.request({ type: 'inject-disk-fault', condition }).catch((error) => {
      // A hung broker cannot respond now, but it applies the condition when it resumes.
      if (handle.state !== 'fenced') throw error;
    });
  }

  /**
   * Wakes all brokers. Call this after a thread has died. Waking a broker takes two steps, clearing its sleep flag and
   * notifying it, and the thread may have died between them.
   */
  wakeAll(): void {
    for (const { addresses } of this.all) forceWake(this.#options.arena.int32, addresses.bell / 4);
  }

  #allocate(id: number): BrokerAddresses & { readonly chunks: number[] } {
    const { arena, environment } = this.#options;
    const { tailRingBytes } = environment.sizes;
    const bell = this.#bells.get(id) ?? arena.allocate(BELL_BYTES);
    this.#bells.set(id, bell);
    const addresses = {
      id,
      bell,
      ring: arena.allocate(ringBytes(tailRingBytes)),
      ringCapacity: tailRingBytes,
      progress: arena.allocate(PROGRESS_BYTES),
      metrics: arena.allocate(METRICS_BYTES),
      chunks: [],
    };
    this.#extend(addresses.chunks);
    return addresses;
  }

  #extend(chunks: number[]): void {
    const { arena } = this.#options;
    while (chunks.length * PARTITIONS_PER_CHUNK < this.partitionCount)
      chunks.push(arena.allocate(PARTITION_CHUNK_BYTES));
  }

  #spawn(
    addresses: BrokerAddresses & { readonly chunks: number[] },
    brokers: readonly BrokerAddresses[],
    peers: Map<number, Port>,
    logDir = this.#options.logDirOf(addresses.id),
    disk = this.#diskFaults.get(addresses.id),
  ): BrokerIncarnation {
    const { arena, module, durability, background, owner, maintenance, environment } = this.#options;
    const { groups, transactions, replicaFetch, cluster } = this.#options;
    const workspace = arena.allocateWorkspace();
    const heartbeatAt = arena.allocate(HEARTBEAT_BYTES);
    const { id } = addresses;
    const memory = {
      memory: arena.memory,
      module,
      workspace,
      network: this.#networkAt,
      heartbeat: heartbeatAt,
    };
    const startId = this.#startId;
    const settings = { durability, groups, transactions, replicaFetch, cluster, maintenance };
    const data = { ...memory, ...settings, logDir, disk, id, brokers, peers: [...peers], startId };
    const { clock } = environment;
    const thread = environment.startThread(data);
    const handle = new BrokerHandle(thread, data, ++this.#incarnations, { clock, owner, background });
    const broker: BrokerIncarnation = {
      handle,
      addresses,
      workspace,
      table: new PartitionTable(arena, addresses.chunks),
      metrics: new Metrics(arena, addresses.metrics),
      heartbeat: new Heartbeat(arena, heartbeatAt),
      heartbeatAt,
    };
    this.#byId.set(id, broker);
    return broker;
  }

  /**
   * Releases the memory of an exited incarnation once every other broker has confirmed the exit or has exited
   * itself.
   */
  #retire(
    { addresses, workspace, heartbeatAt }: BrokerIncarnation,
    notified: readonly Promise<unknown>[],
  ): void {
    const { arena } = this.#options;
    const retiring = this.#retiring.get(addresses.id) ?? new Set();
    this.#retiring.set(addresses.id, retiring);
    const retired: Promise<void> = Promise.allSettled(notified).then(() => {
      arena.release(addresses.ring, ringBytes(addresses.ringCapacity));
      arena.release(addresses.progress, PROGRESS_BYTES);
      arena.release(addresses.metrics, METRICS_BYTES);
      for (const chunk of addresses.chunks) arena.release(chunk, PARTITION_CHUNK_BYTES);
      arena.release(heartbeatAt, HEARTBEAT_BYTES);
      arena.releaseWorkspace(workspace);
      retiring.delete(retired);
    });
    retiring.add(retired);
    retired.catch(reportUnhandled);
  }
}

/** Connects each pair of brokers. Returns the ports of each broker, by the id of the peer. */
function connectPeers(
  ids: readonly number[],
  connect: () => readonly [Port, Port],
): Map<number, Map<number, Port>> {
  const ports = new Map(ids.map((id) => [id, new Map<number, Port>()]));
  for (const [index, one] of ids.entries()) {
    for (const other of ids.slice(index + 1)) {
      const [port, theirs] = connect();
      ports.get(one)?.set(other, port);
      ports.get(other)?.set(one, theirs);
    }
  }
  return ports;
}
