import { isUndecided } from '../common/errors.ts';
import { CONTROL_TIMEOUT_MS } from '../common/limits.ts';
import type { BrokerIdentity } from '../core/metadata/commands.ts';
import type { OpenedReplica, PartitionAssignment } from '../shared/control-messages.ts';
import type { BrokerHandle } from './broker-handle.ts';
import { discardObsolete, leaderlessReason } from './cluster-start.ts';
import type { CoordinatorContext } from './context.ts';
import type { PartitionChanges } from './partition-changes.ts';

const REGISTER_ATTEMPT_TIMEOUT_MS = 1_000;

export interface BrokerStarterDeps extends Omit<CoordinatorContext, 'loads'> {
  readonly changes: PartitionChanges;
  /** Called when a broker joins or rejoins. */
  onJoin(): void;
}

export interface BrokerStartOptions {
  /** Default: the rack that the broker had. */
  readonly rack?: string | undefined;
  /** Returns false once another call has stopped the broker. No thread is started after that. */
  isWanted(): boolean;
  /** Called as soon as the thread is spawned. The remaining steps of the start may have to wait for a quorum. */
  onSpawn(handle: BrokerHandle): void;
}

/**
 * Starts a broker in a running cluster: spawns its thread, registers it, lets it open its logs, and announces the
 * leaders to it. The start as a whole has no timeout, because logs may be long and the quorum may be down. If the
 * thread exits, the start ends too.
 */
export class BrokerStarter {
  readonly #deps: BrokerStarterDeps;

  constructor(deps: BrokerStarterDeps) {
    this.#deps = deps;
  }

  async run(id: number, { rack, isWanted, onSpawn }: BrokerStartOptions): Promise<void> {
    const { directory, metadata, brokers, availability, topics } = this.#deps;
    if (!isWanted()) return;
    const directoryId = await directory.prepare(id);
    await metadata.restartVoter(id);
    await brokers.waitUntilStartable(id);
    if (!isWanted()) {
      metadata.brokerEnded(id);
      return;
    }
    brokers.saveHwms(metadata.image.partitionsOn(id));
    const { handle } = brokers.start(id, directory.logDir(id));
    try {
      onSpawn(handle);
      await handle.started();
      await this.#register(handle, {
        broker: id,
        directoryId,
        rack: rack ?? metadata.image.broker(id)?.rack ?? null,
      });
      availability.restarted(id);
      discardObsolete(handle, topics);
      const chunks = brokers.extendTables();
      const partitions = this.#assignmentsOf(id);
      const request = { type: 'partitions', partitions, chunks, isComplete: true } as const;
      const opened = await handle.request(request, Number.POSITIVE_INFINITY);
      this.#deps.onLogsOpened(id, opened);
      this.#explainLeaderless(id, opened);
      const known = new Set(partitions.map(({ info }) => info.id));
      const joined = this.rejoin(handle, () => {
        handle.markReady();
        this.#openLate(handle, known);
      });
      // Wait for the broker to join only while there is a quorum. Restoring the quorum may take an operation that is
      // queued behind this start.
      await Promise.race([metadata.whileQuorum(joined), handle.exited]);
    } catch (error) {
      // A broker that has not joined must not keep running.
      await (isWanted() ? handle.kill(error as Error) : handle.close());
      throw error;
    }
  }

  /**
   * Unfences a broker, and announces all of its partitions to it. `prepare` runs just before the change is decided, and
   * should mark the broker as running. Resolves when the clients have been notified.
   */
  async rejoin(handle: BrokerHandle, prepare: () => void): Promise<void> {
    const { id } = handle;
    const { availability, changes, listeners } = this.#deps;
    await changes.change(
      () =>
        availability.isLive(id) && !handle.hasEnded
          ? { type: 'unfence-broker', broker: id, epoch: availability.epochOf(id) }
          : undefined,
      () => {
        prepare();
        changes.announceAllTo(handle);
      },
    );
    if (!handle.isAlive) return;
    for (const listener of listeners) listener.brokerStarted(id);
    this.#deps.onJoin();
  }

  /** Creates the logs of partitions that were assigned to the broker while it was opening its `known` partitions. */
  #openLate(handle: BrokerHandle, known: ReadonlySet<number>): void {
    const { metadata, topics, onLogsOpened } = this.#deps;
    const late = metadata.image.partitionsOn(handle.id).filter(({ id }) => !known.has(id));
    if (late.length === 0) return;
    const partitions = late.flatMap(({ id }) => topics.assignmentOf(id, false) ?? []);
    handle.request({ type: 'add', partitions }, Number.POSITIVE_INFINITY).then(
      (found) => onLogsOpened(handle.id, found as OpenedReplica[]),
      () => undefined,
    );
  }

  /** Commits the broker's registration. The timeout runs only while there is a quorum. */
  async #register(handle: BrokerHandle, identity: BrokerIdentity): Promise<void> {
    const { clock, metadata, availability, changes } = this.#deps;
    const command = { type: 'register-broker', ...identity } as const;
    let deadlineMs = clock.nowMs() + CONTROL_TIMEOUT_MS;
    for (;;) {
      // The commit may need this broker's own voter, so restart the voter if a disk fault has stopped it.
      await metadata.restartVoter(handle.id);
      try {
        const { epoch } = await metadata.submit(command, REGISTER_ATTEMPT_TIMEOUT_MS);
        availability.registered(handle.id, epoch);
        return;
      } catch (error) {
        if (!metadata.hasQuorum) deadlineMs = clock.nowMs() + CONTROL_TIMEOUT_MS;
        const shouldGiveUp = handle.isEnding || changes.isClosing || clock.nowMs() >= deadlineMs;
        if (!isUndecided(error) || shouldGiveUp) throw error;
      }
    }
  }

  #assignmentsOf(id: number): PartitionAssignment[] {
    const { topics, brokers } = this.#deps;
    const assignments: PartitionAssignment[] = [];
    for (const { topicId, config, partitions } of topics.committed) {
      for (const info of partitions) {
        if (!info.replicas.includes(id)) continue;
        // Only an in-sync or eligible replica is told the HWM. Any other replica may have different batches below the
        // HWM than the leader, and must not treat them as committed.
        const hwm = [...info.isr, ...(info.eligible ?? [])].includes(id) ? brokers.hwmOf(info.id) : 0;
        assignments.push({ info: { ...info, leader: -1 }, config, topicId, isExisting: true, hwm });
      }
    }
    return assignments;
  }

  /** Records why partitions have no leader, if this broker was in sync but could not open their logs. */
  #explainLeaderless(id: number, opened: readonly OpenedReplica[]): void {
    const { metadata, availability, topics } = this.#deps;
    const openedByBroker = new Map([[id, new Map(opened.map((each) => [each.id, each]))]]);
    for (const info of metadata.image.partitionsOn(id)) {
      if (info.leader !== -1 || !info.isr.includes(id) || availability.hasLog(id, info.id)) continue;
      topics.setLeaderlessReason(info.id, leaderlessReason({ ...info, isr: [id] }, openedByBroker));
    }
  }
}
