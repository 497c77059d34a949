import type { TopicConfig } from '../../common/config.ts';
import type { ErrorCode } from '../../common/errors.ts';
import type { PartitionInfo } from '../../common/types.ts';
import { roleChange } from '../../core/replication/partition-follower.ts';
import { admitFollower, beginLeaderEpoch, hwmAtStart } from '../../core/replication/partition-leader.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { partitionDirectory } from '../../log/files/file-names.ts';
import type { LeaderAssignment, OpenedReplica, PartitionAssignment } from '../../shared/control-messages.ts';
import type { PartitionTable } from '../../shared/partition-table.ts';
import type { BrokerContext } from '../broker-host.ts';
import type { Commits } from '../commits.ts';
import type { DurableLogs } from '../storage/durable-logs.ts';
import {
  failedOpening,
  type Opening,
  type ReplicaOpening,
  segmentLogOf,
} from '../storage/replica-opening.ts';
import type { CatchUp } from './catch-up.ts';
import type { Peers } from './peers.ts';

interface ReplicaRolesOptions {
  /** The same array as in the context, where it is read-only. */
  readonly replicas: (Replica | undefined)[];
  readonly table: Pick<PartitionTable, 'storeLeaderEpoch' | 'beginLeading'>;
  readonly opening: ReplicaOpening;
  readonly logs: DurableLogs;
  readonly peers: Peers;
  readonly commits: Commits;
  readonly catchUp: CatchUp;
}

/**
 * Opens this broker's replicas, and makes them leaders or followers as the main thread announces. Only this class
 * changes the list of replicas, and writes leader epochs to the partition table.
 */
export class ReplicaRoles {
  readonly #context: BrokerContext;
  readonly #replicas: (Replica | undefined)[];
  readonly #table: ReplicaRolesOptions['table'];
  readonly #opening: ReplicaOpening;
  readonly #logs: DurableLogs;
  readonly #peers: Peers;
  readonly #commits: Commits;
  readonly #catchUp: CatchUp;
  /** Maps the name of a directory to its replica. */
  readonly #named = new Map<string, Replica>();
  /** Maps a partition whose log is being opened or repaired to what the main thread has announced last. */
  readonly #pending = new Map<number, PartitionInfo>();
  /** Partitions whose replicas are being removed. */
  readonly #ending = new Set<number>();
  /** The calls in progress that open, repair or remove replicas. */
  readonly #openings = new Set<Promise<unknown>>();
  #isClosing = false;

  constructor(
    context: BrokerContext,
    { replicas, table, opening, logs, peers, commits, catchUp }: ReplicaRolesOptions,
  ) {
    this.#context = context;
    this.#replicas = replicas;
    this.#table = table;
    this.#opening = opening;
    this.#logs = logs;
    this.#peers = peers;
    this.#commits = commits;
    this.#catchUp = catchUp;
  }

  /** Returns this broker's replica of a partition, if there is one. */
  named(topic: string, partition: number): Replica | undefined {
    return this.#named.get(partitionDirectory(topic, partition));
  }

  /**
   * Opens the logs of replicas and returns where each ends. New partitions come with their leaders. `areAll`:
   * this broker holds no other replicas.
   */
  assign(partitions: readonly PartitionAssignment[], areAll = false): Promise<OpenedReplica[]> {
    // The main thread may have given up on an earlier call, and these partitions may use the same
    // directories. In memory every call has finished by now.
    const before = this.#opening.disk.isVolatile ? [] : [...this.#openings];
    return this.#tracked(
      before.length === 0
        ? this.#assign(partitions, areAll)
        : Promise.allSettled(before).then(() => this.#assign(partitions, areAll)),
    );
  }

  /** Opens no further logs, and resolves when the calls in progress have ended. */
  async close(): Promise<void> {
    this.#isClosing = true;
    await Promise.allSettled(this.#openings);
  }

  async #assign(partitions: readonly PartitionAssignment[], areAll: boolean): Promise<OpenedReplica[]> {
    const { id } = this.#context;
    const own = partitions.filter(({ info }) => info.replicas.includes(id));
    this.#opening.expect(own.length);
    if (areAll && !this.#opening.disk.isVolatile)
      await this.#opening.forgetAllBut(own).catch((error) => this.#logs.failed(error));
    for (const { info } of own) this.#pending.set(info.id, info);
    this.#removeLeftovers(partitions.filter(({ isKept }) => !isKept));
    const openings: Opening[] = [];
    for (const assignment of partitions) {
      const { info } = assignment;
      while (this.#replicas.length <= info.id) this.#replicas.push(undefined);
      if (!info.replicas.includes(id)) continue;
      this.#assertNotClosing();
      // A log in memory opens synchronously, so that the caller does not have to wait.
      const opening = this.#openNow(assignment) ?? (await this.#open(assignment));
      this.#installAssigned(opening.replica, info);
      openings.push(opening);
    }
    return (await this.#settled(openings)).map(({ opened }) => opened);
  }

  /** Installs a replica as it was assigned, then applies what has been announced in the meantime. */
  #installAssigned(replica: Replica | undefined, assigned: PartitionInfo): void {
    const latest = this.#pending.get(assigned.id) ?? assigned;
    this.#pending.delete(assigned.id);
    if (replica === undefined) return;
    this.#install(replica);
    if (latest !== assigned) this.#become(replica, latest);
  }

  /** Adds empty replicas, which their leaders fill. Skips those that exist or are being opened. */
  add(partitions: readonly PartitionAssignment[]): Promise<OpenedReplica[]> {
    const missing = partitions.filter(({ info: { id } }) => {
      if (this.#ending.has(id)) return true;
      return !this.#pending.has(id) && this.#replicas[id] === undefined && !this.#opening.isFaulty(id);
    });
    for (const { info } of missing) this.#pending.set(info.id, info);
    // Another replica of the same partition may still be in the process of being removed.
    const before = Promise.allSettled([...this.#openings]);
    return this.#tracked(before.then(() => this.#add(missing)));
  }

  async #add(partitions: readonly PartitionAssignment[]): Promise<OpenedReplica[]> {
    this.#opening.expect(partitions.length);
    this.#removeLeftovers(partitions);
    const openings: Opening[] = [];
    for (const assignment of partitions) {
      const { id } = assignment.info;
      while (this.#replicas.length <= id) this.#replicas.push(undefined);
      this.#assertNotClosing();
      // It is opened without a leader. `#installLatest` then announces the leader, as with every change of
      // leader.
      const unled = { ...assignment, info: { ...assignment.info, leader: -1 } };
      openings.push(this.#openNow(unled) ?? (await this.#open(unled)));
    }
    const settled = await this.#settled(openings);
    return settled.map((opening, n) => this.#installLatest(partitions[n].info, opening));
  }

  /** A log in memory, whose disk may have an injected fault. Undefined where the disk outlives the thread. */
  #openNow(assignment: PartitionAssignment): Opening | undefined {
    try {
      return this.#opening.openNow(assignment);
    } catch (error) {
      this.#logs.failed(error);
      return failedOpening(assignment.info.id, error);
    }
  }

  #open(assignment: PartitionAssignment): Promise<Opening> {
    return this.#opened(assignment.info.id, () => this.#opening.open(assignment));
  }

  /** Opens or repairs the log of a partition. If the disk refuses, this broker's replicas go offline. */
  async #opened(id: number, open: () => Promise<Opening>): Promise<Opening> {
    try {
      return await open();
    } catch (error) {
      this.#logs.failed(error);
      return failedOpening(id, error);
    }
  }

  /**
   * Makes the directories of opened replicas durable, with one sync for all. If that fails, none of the
   * replicas is open.
   */
  async #settled(openings: readonly Opening[]): Promise<readonly Opening[]> {
    if (this.#opening.disk.isVolatile || openings.length === 0) return openings;
    try {
      await this.#opening.settle(openings.filter(({ opened }) => opened.state !== 'offline').length);
      return openings;
    } catch (error) {
      this.#logs.failed(error);
      return openings.map(({ opened }) => failedOpening(opened.id, error));
    }
  }

  /** Installs a replica in the role that was announced last. */
  #installLatest(requested: PartitionInfo, { replica, opened }: Opening): OpenedReplica {
    const info = this.#pending.get(requested.id) ?? requested;
    this.#pending.delete(requested.id);
    if (replica === undefined) return opened;
    this.#install(replica);
    this.#become(replica, info);
    return opened;
  }

  /** Makes this broker the leader of partitions after a start. Their followers are told afterwards. */
  lead(assignments: readonly LeaderAssignment[]): void {
    for (const { info, followers } of assignments) {
      const replica = this.#replicas[info.id];
      if (replica === undefined) continue;
      replica.update(info);
      this.#beginLeading(replica, hwmAtStart(replica, followers));
    }
  }

  /** Applies changes of ISRs and leaders. Returns the replicas whose damaged logs were repaired for that. */
  reform(partitions: readonly PartitionInfo[]): Promise<OpenedReplica[]> {
    return this.#tracked(this.#reform(partitions));
  }

  async #reform(partitions: readonly PartitionInfo[]): Promise<OpenedReplica[]> {
    const faulty: number[] = [];
    for (const info of partitions) {
      const { id } = info;
      const replica = this.#replicas[id];
      const isPending = this.#pending.has(id);
      // A replica that is being removed takes no part any more. The change is for its successor, if there is
      // one.
      if (this.#ending.has(id)) {
        if (isPending) this.#pending.set(id, info);
      } else if (replica !== undefined) this.#become(replica, info);
      else if (isPending || (this.#opening.isFaulty(id) && this.#canBeRefilled(info))) {
        this.#pending.set(id, info);
        if (!isPending) faulty.push(id);
      }
    }
    const repaired: OpenedReplica[] = [];
    this.#opening.expect(faulty.length);
    for (const id of faulty) {
      this.#assertNotClosing();
      const requested = this.#pending.get(id) as PartitionInfo;
      const [opening] = await this.#settled([await this.#opened(id, () => this.#opening.repair(id))]);
      repaired.push(this.#installLatest(requested, opening));
    }
    return repaired;
  }

  /** Whether a leader can send this broker what a damaged replica has lost. */
  #canBeRefilled({ leader, replicas }: PartitionInfo): boolean {
    return leader !== -1 && replicas.includes(this.#context.id);
  }

  /**
   * Lets the HWM of a partition led here wait for a follower. Returns false if the follower cannot join the
   * ISR yet.
   */
  admit(partition: number, epoch: number, follower: number): boolean {
    const replica = this.#replicas[partition];
    if (replica === undefined || !this.#peers.isLinked(follower)) return false;
    const table = this.#peers.tableOf(follower);
    if (table.loadLogStartIn(epoch, partition) < replica.deletedTo) {
      this.#catchUp.announceLogStart(follower);
      return false;
    }
    if (!admitFollower(replica, epoch, follower, table.loadLeoIn(epoch, partition))) return false;
    this.#peers.markAwaited(follower);
    return true;
  }

  /** Publishes a follower's LEO under the current leader epoch, so that it counts for the leader's HWM. */
  validateLeo(replica: Replica): void {
    this.#logs.restarted(replica);
    this.#table.storeLeaderEpoch(replica.id, replica.info.epoch);
  }

  /** Stops the replica's published LEO from counting for any leader. Call this before its log is truncated. */
  invalidateLeo(replica: Replica): void {
    this.#table.storeLeaderEpoch(replica.id, -1);
  }

  /**
   * Removes replicas whose topic another broker failed to create, if new partitions use the same directories.
   * Two replicas in one directory would write, truncate and recycle each other's files.
   */
  #removeLeftovers(created: readonly PartitionAssignment[]): void {
    for (const { info } of created) {
      const replica = this.named(info.topic, info.partition);
      if (replica !== undefined) this.#uninstall(replica);
    }
  }

  /**
   * Removes replicas. `removeFiles` removes their files before other replicas of the same names are opened.
   */
  remove(
    partitions: readonly number[],
    reason: ErrorCode,
    removeFiles: (removed: readonly Replica[], faulty: ReadonlyMap<string, string>) => Promise<void>,
  ): Promise<void> {
    const opening = [...this.#openings];
    for (const id of partitions) this.#ending.add(id);
    const removed = async (): Promise<void> => {
      // Replicas that are still being opened are removed too.
      await Promise.allSettled(opening);
      const ended: Replica[] = [];
      const faulty = new Map<string, string>();
      for (const id of partitions) {
        const replica = this.#replicas[id];
        this.#ending.delete(id);
        this.#opening.forgetFault(id, faulty);
        if (replica === undefined) continue;
        this.#commits.failRequests(replica, reason);
        this.#uninstall(replica);
        // Its LEO must not count for a later replica of the same partition.
        this.invalidateLeo(replica);
        ended.push(replica);
      }
      await removeFiles(ended, faulty);
    };
    return this.#tracked(removed());
  }

  async configure(partitions: readonly number[], config: TopicConfig): Promise<void> {
    await Promise.allSettled(this.#openings);
    for (const id of partitions) {
      const replica = this.#replicas[id];
      if (replica === undefined) continue;
      replica.config = config;
      const log = segmentLogOf(replica);
      if (log !== undefined) log.config = config;
      if (replica.isLeader && !replica.hasMinIsr) this.#commits.failUncommitted(replica);
    }
  }

  /** The disk has failed. Answers all waiting requests, and accepts nothing more. */
  takeOffline(): void {
    for (const replica of this.#replicas) {
      if (replica === undefined) continue;
      replica.becomeOffline();
      this.#commits.failRequests(replica, 'KAFKA_STORAGE_ERROR');
    }
  }

  #tracked<T>(work: Promise<T>): Promise<T> {
    const tracked = work.finally(() => this.#openings.delete(tracked));
    this.#openings.add(tracked);
    return tracked;
  }

  #assertNotClosing(): void {
    if (this.#isClosing) throw new Error('The broker is closing and opens no more logs.');
  }

  #install(replica: Replica): void {
    const { info } = replica;
    if (this.#logs.isDiskFailed) replica.becomeOffline();
    this.#replicas[info.id] = replica;
    this.#named.set(partitionDirectory(info.topic, info.partition), replica);
    this.#peers.connectReplicas(info);
    // This LEO does not count for commits yet, but an unclean election uses it to find the replica with the
    // most records.
    this.#logs.restarted(replica);
    if (replica.isLeader) this.#beginLeading(replica, replica.hwm);
    // A new log is empty, so it cannot differ from its leader's.
    else if (info.leader !== -1) this.#table.storeLeaderEpoch(info.id, info.epoch);
  }

  /** Other lists may still contain the replica, such as that of staged logs. They skip offline replicas. */
  #uninstall(replica: Replica): void {
    const { id, topic, partition } = replica.info;
    replica.becomeOffline();
    this.#catchUp.forget(replica);
    this.#replicas[id] = undefined;
    this.#named.delete(partitionDirectory(topic, partition));
  }

  #become(replica: Replica, info: PartitionInfo): void {
    const { info: before, isLeader: wasLeader, successor } = replica;
    // With an unchanged epoch this only confirms the role: the replica has just been opened, or its ISR has
    // changed.
    const change = roleChange(before, info, this.#context.id);
    if (change === 'outdated') return;
    if (change !== 'same epoch') {
      // Everything below the old leader's HWM is committed.
      this.#peers.refreshHwm(replica);
      // From here on the old leader must not count this replica's LEO, whatever the log holds or receives.
      this.invalidateLeo(replica);
    }
    replica.update(info);
    if (replica.isLeader) this.#countMembers(before.isr, info.isr);
    // Clients that wait for a successor have to hear of the new epoch, even if this broker leads again.
    if (successor !== undefined || (wasLeader && !replica.isLeader))
      this.#commits.failRequests(replica, 'NOT_LEADER_OR_FOLLOWER');
    if (change === 'leaves') {
      // The replica will be removed. If it went on taking records from the ring, they would follow records
      // that were never compared with the leader's log. Should it return to the partition, they would hide
      // where the two logs diverge.
      this.#catchUp.leave(replica);
    } else if (change === 'same epoch') {
      // The partition may have new followers.
      if (replica.isLeader) this.#peers.connectReplicas(info);
      else if (!info.isr.includes(this.#context.id)) this.#catchUp.reportAgain(replica);
    } else if (change === 'leads') {
      this.#catchUp.forget(replica);
      replica.unpublished.clear();
      if (replica.state === 'online') this.#beginLeading(replica, replica.hwm);
    } else {
      this.#peers.connectReplicas(info);
      this.#catchUp.follow(replica);
    }
    if (replica.isLeader && !replica.hasMinIsr) this.#commits.failUncommitted(replica);
  }

  #countMembers(before: readonly number[], after: readonly number[]): void {
    if (before.some((id) => !after.includes(id))) this.#context.metrics.count('isrShrinks');
    if (after.some((id) => !before.includes(id))) this.#context.metrics.count('isrExpansions');
  }

  /** The log must have the new epoch before anything is published under it. */
  #beginLeading(replica: Replica, hwm: number): void {
    const { log, id, info } = replica;
    this.#peers.connectReplicas(info);
    try {
      beginLeaderEpoch(replica, hwm);
    } catch (error) {
      this.#logs.failed(error);
      return;
    }
    this.#logs.restarted(replica);
    this.#table.beginLeading(id, info.epoch, hwm);
    if (hwm < log.leo) this.#commits.watch(replica);
  }
}
