import { isUndecided } from '../common/errors.ts';
import { CONTROL_TIMEOUT_MS } from '../common/limits.ts';
import type { BrokerIdentity } from '../core/metadata/commands.ts';
import type { DataDirectory } from '../data-directory/data-directory.ts';
import type { Clock } from '../platform/ports.ts';
import type { OpenedReplica, PartitionAssignment } from '../shared/control-messages.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { ClusterListener } from './cluster-listener.ts';
import type { Metadata } from './metadata/metadata.ts';
import type { PartitionChanges } from './partition-changes.ts';
import { reasonFor } from './reopening.ts';
import type { TopicRegistry } from './topic-registry.ts';

/** How long one attempt to register a broker may take. */
const REGISTER_TRY_MS = 1_000;

export interface StartNeeds {
  readonly clock: Clock;
  readonly directory: DataDirectory;
  readonly metadata: Metadata;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  readonly availability: BrokerAvailability;
  readonly changes: PartitionChanges;
  readonly listeners: ReadonlySet<ClusterListener>;
  /** A broker has repaired its logs of these partitions, so that they match those of the other replicas. */
  opened(broker: number, replicas: readonly OpenedReplica[]): void;
  /** A broker has joined the others, or is back. */
  joined(): void;
}

export interface StartOptions {
  /** Default: the rack that the broker had. */
  readonly rack?: string | undefined;
  /** Returns false once another call has ended the broker. No thread is started after that. */
  isWanted(): boolean;
  /** Called when the thread runs. The rest may have to wait for a quorum. */
  runs(handle: BrokerHandle): void;
}

/**
 * Brings brokers up in a running cluster: starts a thread, registers it, lets it open the broker's logs,
 * and announces the leaders to it. There is no time limit, because logs may be long and a quorum may be
 * missing. But each of these steps ends when the thread does.
 */
export class BrokerStart {
  readonly #cluster: StartNeeds;

  constructor(cluster: StartNeeds) {
    this.#cluster = cluster;
  }

  async run(id: number, { rack, isWanted, runs }: StartOptions): Promise<void> {
    const { directory, metadata, brokers, availability, topics } = this.#cluster;
    if (!isWanted()) return;
    const directoryId = await directory.prepare(id);
    await metadata.brokerReturned(id);
    await brokers.vacated(id);
    if (!isWanted()) {
      metadata.brokerEnded(id);
      return;
    }
    brokers.noteHwms(metadata.image.partitionsOn(id));
    const home = directory.home(id);
    // The start of the cluster has already checked what a power cut before this process may have damaged.
    const { handle } = brokers.start(id, home && { ...home, wasPowerLost: false });
    try {
      runs(handle);
      await handle.started();
      await this.#register(handle, {
        broker: id,
        directoryId,
        rack: rack ?? metadata.image.broker(id)?.rack ?? null,
      });
      availability.restarted(id);
      const directories = topics.takeDiscarded(id);
      if (directories.size > 0) handle.request({ type: 'discard', directories }).catch(() => undefined);
      const chunks = brokers.extendTables();
      const partitions = this.#assignmentsOf(id);
      const request = { type: 'partitions', partitions, chunks, areAll: true } as const;
      const opened = (await handle.request(request, Number.POSITIVE_INFINITY)) as OpenedReplica[];
      this.#cluster.opened(id, opened);
      this.#explainLeaderless(id, opened);
      const known = new Set(partitions.map(({ info }) => info.id));
      const joined = this.rejoin(handle, () => {
        handle.ready();
        this.#openLate(handle, known);
      });
      // The next step must not wait for a decision that may need the vote of a broker which only that step
      // starts.
      await Promise.race([metadata.whileQuorum(joined), handle.exited]);
    } catch (error) {
      // A broker that has not joined must not go on running.
      await (isWanted() ? handle.kill(error as Error) : handle.close());
      throw error;
    }
  }

  /**
   * Unfences a broker, and announces all of its partitions to it. `begin` marks it as running when its turn
   * comes. Resolves when clients know of it.
   */
  async rejoin(handle: BrokerHandle, begin: () => void): Promise<void> {
    const { id } = handle;
    const { availability, changes, listeners } = this.#cluster;
    await changes.change(
      () =>
        availability.isLive(id) && !handle.hasEnded
          ? { type: 'unfence-broker', broker: id, epoch: availability.epochOf(id) }
          : undefined,
      () => {
        begin();
        changes.announceAllTo(handle);
      },
    );
    if (!handle.isAlive) return;
    for (const listener of listeners) listener.brokerStarted(id);
    this.#cluster.joined();
  }

  /** Creates the logs of partitions that were given to the broker while it opened the others. */
  #openLate(handle: BrokerHandle, known: ReadonlySet<number>): void {
    const { metadata, topics, opened } = this.#cluster;
    const late = metadata.image.partitionsOn(handle.id).filter(({ id }) => !known.has(id));
    if (late.length === 0) return;
    const partitions = late.flatMap(({ id }) => topics.assignmentOf(id, false) ?? []);
    handle.request({ type: 'add', partitions }, Number.POSITIVE_INFINITY).then(
      (found) => opened(handle.id, found as OpenedReplica[]),
      () => undefined,
    );
  }

  /**
   * Registers the broker, and retries while there is no quorum. With a quorum, the usual time limit holds.
   */
  async #register(handle: BrokerHandle, introduction: BrokerIdentity): Promise<void> {
    const { clock, metadata, availability, changes } = this.#cluster;
    const command = { type: 'register-broker', ...introduction } as const;
    let deadlineMs = clock.nowMs() + CONTROL_TIMEOUT_MS;
    for (;;) {
      // The majority may need this broker's own voter, which may have ended since because of a disk fault.
      await metadata.brokerReturned(handle.id);
      try {
        const { epoch } = await metadata.submit(command, REGISTER_TRY_MS);
        availability.registered(handle.id, epoch);
        return;
      } catch (error) {
        if (!metadata.hasQuorum) deadlineMs = clock.nowMs() + CONTROL_TIMEOUT_MS;
        const isOver = handle.isEnding || changes.isClosing || clock.nowMs() >= deadlineMs;
        if (!isUndecided(error) || isOver) throw error;
      }
    }
  }

  #assignmentsOf(id: number): PartitionAssignment[] {
    const { topics, brokers } = this.#cluster;
    const assignments: PartitionAssignment[] = [];
    for (const { topicId, config, partitions } of topics.committed) {
      for (const info of partitions) {
        if (!info.replicas.includes(id)) continue;
        const isUnseen = topics.isHidden(info.id);
        const hwm = brokers.hwmOf(info.id);
        assignments.push({ info: { ...info, leader: -1 }, config, topicId, isKept: true, isUnseen, hwm });
      }
    }
    return assignments;
  }

  /** Notes why partitions have no leader, if this broker was in sync but could not open their logs. */
  #explainLeaderless(id: number, opened: readonly OpenedReplica[]): void {
    const { directory, metadata, availability, topics } = this.#cluster;
    const findings = new Map([[id, new Map(opened.map((each) => [each.id, each]))]]);
    const homeOf = (broker: number): string => directory.home(broker)?.path ?? '';
    for (const info of metadata.image.partitionsOn(id)) {
      if (info.leader !== -1 || !info.isr.includes(id) || availability.hasLog(id, info.id)) continue;
      topics.explain(info.id, reasonFor({ ...info, isr: [id] }, findings, homeOf));
    }
  }
}
