import { isUndecided, TidemarkError } from '../common/errors.ts';
import type { PartitionInfo } from '../common/types.ts';
import type { Command, ResultOf } from '../core/metadata/commands.ts';
import type { MetadataImage, MetadataPartition } from '../core/metadata/image.ts';
import type { MetadataRecord, PartitionChangeRecord } from '../core/metadata/records.ts';
import type { Clock } from '../platform/ports.ts';
import { pause, timeLimit } from '../platform/timers.ts';
import type { OpenedReplica, PartitionAssignment } from '../shared/control-messages.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { ClusterListener } from './cluster-listener.ts';
import type { Metadata } from './metadata/metadata.ts';
import type { TopicRegistry } from './topic-registry.ts';

/** How long one attempt to commit a change may take, and the pause before the next. */
const TRY_LIMIT_MS = 1_000;
const TRY_PAUSE_MS = 50;
/** How long a change of leaders waits for the old ones to hand over their records. */
const HAND_OVER_LIMIT_MS = 500;
/** How long followers and clients wait for a new leader to confirm that it is ready. */
const LEADER_READY_MS = 1_000;
/** How long a broker keeps a replica that has moved away, to redirect clients that do not know yet. */
const REMOVE_AFTER_MS = 500;

interface Needs {
  readonly clock: Clock;
  readonly metadata: Metadata;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  readonly moves: ReplicaMoves;
  readonly listeners: ReadonlySet<ClusterListener>;
  /** A broker has repaired its logs of these partitions, so that they match those of the other replicas. */
  opened(broker: number, replicas: readonly OpenedReplica[]): void;
}

/** What has become of a command. Empty until that is known. */
interface Outcome {
  isCommitted?: true;
  answer?: unknown;
  refusal?: unknown;
}

interface Change {
  readonly commandOf: () => Command | undefined;
  readonly begin: (() => void) | undefined;
  readonly outcome: Outcome;
  readonly done: () => void;
}

/**
 * The only place that announces who leads partitions and who is in sync. Changes are made in turns. All
 * changes that wait are decided together, committed to the metadata log, and then announced: to new leaders
 * first, so that followers and clients find them ready. The next turn begins when everything is announced, so
 * no decision relies on what a broker does not know.
 */
export class PartitionChanges {
  readonly #cluster: Needs;
  readonly #waiting: Change[] = [];
  /**
   * Partitions to announce: those that have changed, and those of announceAgain(). Maps each to the leader
   * that was announced before.
   */
  #changed = new Map<number, number>();
  /** Brokers to which this turn announces all of their partitions. */
  #returning = new Set<BrokerHandle>();
  /** Maps a partition to how often it was announced. Deleted partitions stay in the map. */
  readonly #announcements = new Map<number, number>();
  #state: 'idle' | 'busy' | 'closing' = 'idle';

  constructor(cluster: Needs) {
    this.#cluster = cluster;
    cluster.metadata.subscribe((records, before) => this.#committed(records, before));
  }

  get isClosing(): boolean {
    return this.#state === 'closing';
  }

  /** Ends all changes: nothing is committed or announced from now on. */
  close(): void {
    this.#state = 'closing';
    for (const { done } of this.#waiting.splice(0)) done();
  }

  /**
   * Takes a turn. `begin` runs first, before any change of the turn is decided. `commandOf` then returns the
   * command to commit, or undefined if none is needed any more. Resolves when the turn is announced, even if
   * the command was refused.
   */
  change(commandOf: () => Command | undefined, begin?: () => void): Promise<void> {
    return this.#add(commandOf, begin, {});
  }

  /**
   * Commits a command and announces the change. Resolves to the answer, and rejects if the command is
   * refused.
   */
  async ask<Each extends Command>(command: Each, limitMs: number): Promise<ResultOf<Each>> {
    let isOver = false;
    const outcome: Outcome = {};
    const announced = this.#add(() => (isOver ? undefined : command), undefined, outcome);
    try {
      await timeLimit(this.#cluster.clock, announced, limitMs, () => unfinished(outcome.isCommitted));
    } finally {
      isOver = true;
    }
    if (outcome.refusal !== undefined) throw outcome.refusal;
    if (!outcome.isCommitted) throw new TidemarkError('CLOSED', 'The cluster is closing.');
    return outcome.answer as ResultOf<Each>;
  }

  /** Announces a partition in this turn, changed or not. Call it only in a turn's `begin`. */
  announceAgain(partition: number): void {
    this.#note(partition, this.#cluster.metadata.image);
  }

  /** Announces to a broker, in this turn, all partitions that it holds. Call it only in a turn's `begin`. */
  announceAllTo(broker: BrokerHandle): void {
    this.#returning.add(broker);
  }

  /**
   * Returns how often a partition was announced. An announcement replaces all that its leader knew. So a
   * leader's earlier promise to wait for a follower no longer holds, whether anything had changed or not.
   */
  announcementsOf(partition: number): number {
    return this.#announcements.get(partition) ?? 0;
  }

  #committed(records: readonly MetadataRecord[], before: MetadataImage): void {
    for (const record of records) {
      if (record.type !== 'partition-change') continue;
      this.#note(record.id, before);
      if (record.replicas !== undefined) this.#cluster.moves.committed(record, before.partition(record.id));
    }
  }

  #note(partition: number, before: MetadataImage): void {
    if (!this.#changed.has(partition))
      this.#changed.set(partition, before.partition(partition)?.leader ?? -1);
  }

  #add(commandOf: Change['commandOf'], begin: Change['begin'], outcome: Outcome): Promise<void> {
    if (this.isClosing) return Promise.resolve();
    return new Promise((done) => {
      this.#waiting.push({ commandOf, begin, outcome, done });
      if (this.#state !== 'idle') return;
      this.#state = 'busy';
      void this.#run();
    });
  }

  async #run(): Promise<void> {
    while (this.#waiting.length > 0) {
      const changes = this.#waiting.splice(0);
      await this.#turn(changes);
      for (const { done } of changes) done();
    }
    if (!this.isClosing) this.#state = 'idle';
  }

  async #turn(changes: readonly Change[]): Promise<void> {
    for (const { begin } of changes) begin?.();
    await Promise.all(changes.map((change) => this.#decide(change)));
    await this.#handOver();
    if (this.isClosing) return;
    const { metadata, topics, brokers } = this.#cluster;
    const { offset } = metadata.image;
    const [changed, returning] = [this.#changed, this.#returning];
    // Partitions of a topic that is still being created are announced when the topic is shown.
    this.#changed = new Map([...changed].filter(([id]) => topics.isHidden(id)));
    this.#returning = new Set();
    const infos = topics.infosOf(changed.keys());
    if (infos.length > 0 || returning.size > 0) await this.#announce(infos, returning);
    for (const { handle } of brokers.alive)
      handle.request({ type: 'metadata', offset }).catch(() => undefined);
  }

  /**
   * Commits the command, and retries until there is a quorum: leaders must not act on anything that a restart
   * would not find in the log.
   */
  async #decide({ commandOf, outcome }: Change): Promise<void> {
    while (!this.isClosing) {
      const command = commandOf();
      if (command === undefined) return;
      try {
        outcome.answer = await this.#cluster.metadata.submit(command, TRY_LIMIT_MS);
        outcome.isCommitted = true;
        return;
      } catch (error) {
        if (!isUndecided(error)) {
          outcome.refusal = error;
          return;
        }
      }
      await pause(this.#cluster.clock, TRY_PAUSE_MS);
    }
  }

  /**
   * Waits until the next leaders have all records of leaders that run but are to be replaced. Those take no
   * more records meanwhile. Otherwise the next leaders would lack the latest records, which producers with
   * acks 1 believe to be written.
   */
  async #handOver(): Promise<void> {
    const { topics, brokers } = this.#cluster;
    const leaving = new Map<BrokerHandle, PartitionInfo[]>();
    for (const info of topics.infosOf(this.#changed.keys())) {
      const before = brokers.running(this.#changed.get(info.id) as number);
      if (before === undefined || before.id === info.leader || info.leader === -1) continue;
      const partitions = leaving.get(before);
      if (partitions === undefined) leaving.set(before, [info]);
      else partitions.push(info);
    }
    // A leader that fails or hangs meanwhile is replaced all the same.
    await Promise.allSettled(
      [...leaving].map(([handle, partitions]) =>
        handle.request({ type: 'hand-over', partitions }, HAND_OVER_LIMIT_MS),
      ),
    );
  }

  async #announce(changed: readonly PartitionInfo[], returning: ReadonlySet<BrokerHandle>): Promise<void> {
    const { clock, topics, brokers, moves, listeners } = this.#cluster;
    const alive = brokers.alive.map(({ handle }) => handle);
    const news = new Map<BrokerHandle, readonly PartitionInfo[]>();
    for (const handle of alive) {
      if (returning.has(handle)) this.#extendTables(handle);
      const infos = returning.has(handle) ? topics.heldBy(handle.id) : changed;
      news.set(
        handle,
        infos.filter(({ replicas }) => replicas.includes(handle.id)),
      );
    }
    // Announcements are counted before anything is sent: a request that a leader gets from now on reaches it
    // after the announcement.
    for (const infos of news.values())
      for (const { id } of infos) this.#announcements.set(id, this.announcementsOf(id) + 1);
    // Brokers create the logs of new replicas before they hear anything else about them.
    for (const handle of alive) moves.add(handle, news.get(handle) ?? []);
    const left = moves.takeLeft();
    const ready = alive.map(async (handle) => {
      const own = (news.get(handle) ?? []).filter(({ leader }) => leader === handle.id);
      if (own.length === 0) return;
      const confirmed = handle.request({ type: 'reform', partitions: own });
      await timeLimit(clock, confirmed, LEADER_READY_MS, () => new Error('slow'));
    });
    // A leader that fails or hangs meanwhile causes another change.
    await Promise.allSettled(ready);
    for (const handle of alive) {
      const gone = topics.infosOf(left.get(handle.id) ?? []);
      const others = [...(news.get(handle) ?? []), ...gone].filter(({ leader }) => leader !== handle.id);
      if (others.length === 0) continue;
      handle.request({ type: 'reform', partitions: others }, Number.POSITIVE_INFINITY).then(
        (opened) => this.#cluster.opened(handle.id, opened as OpenedReplica[]),
        () => undefined,
      );
    }
    const shown = topics.showChanged(changed.map(({ id }) => id));
    for (const listener of listeners) listener.topicsChanged?.(shown, []);
    moves.remove(left);
  }

  /** Sends a returning broker the table chunks that were added while it was away. */
  #extendTables(handle: BrokerHandle): void {
    const chunks = this.#cluster.brokers.extendTables();
    handle.request({ type: 'partitions', partitions: [], chunks }).catch(() => undefined);
  }
}

function unfinished(isCommitted = false): TidemarkError {
  return isCommitted
    ? new TidemarkError(
        'REQUEST_TIMED_OUT',
        'The change was made, but not every broker has confirmed it in time: one of them may hang. Check the status.',
      )
    : new TidemarkError(
        'NOT_CONTROLLER',
        'Nothing was changed in time: too few brokers with a vote on the metadata may be running, or one of them hangs. Check the status, and try again.',
      );
}

interface MoveNeeds {
  readonly clock: Clock;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  readonly availability: BrokerAvailability;
}

/** Maps a broker to the partitions that have left it. */
type Left = ReadonlyMap<number, readonly number[]>;

/**
 * Creates and removes the logs of replicas that move between brokers. A broker creates the log of a new
 * replica before it hears anything else about it. It deletes the log of an old replica after all brokers know
 * of the change. Brokers that are down catch up on this when they start.
 */
export class ReplicaMoves {
  readonly #cluster: MoveNeeds;
  /** Maps a broker to the partitions that have moved away from it, but are not announced yet. */
  #left = new Map<number, Set<number>>();

  constructor(cluster: MoveNeeds) {
    this.#cluster = cluster;
  }

  /** Notes a committed change of a partition's replicas. */
  committed({ id, replicas = [] }: PartitionChangeRecord, before: MetadataPartition | undefined): void {
    for (const broker of before?.replicas ?? []) {
      if (replicas.includes(broker)) continue;
      const left = this.#left.get(broker) ?? new Set<number>();
      this.#left.set(broker, left.add(id));
    }
  }

  /** Lets a broker create its missing logs of these partitions. */
  add(handle: BrokerHandle, infos: readonly PartitionInfo[]): void {
    const { id } = handle;
    const { topics, availability } = this.#cluster;
    const assignments: PartitionAssignment[] = [];
    for (const info of infos) {
      if (info.adding?.includes(id) !== true || info.isr.includes(id)) continue;
      const assignment = topics.assignmentOf(info.id, false);
      if (assignment !== undefined) assignments.push(assignment);
    }
    if (assignments.length === 0) return;
    handle.request({ type: 'add', partitions: assignments }, Number.POSITIVE_INFINITY).then(
      (opened) => availability.opened(id, opened as OpenedReplica[]),
      // A broker that dies meanwhile creates them when it starts.
      () => undefined,
    );
  }

  /** The partitions that have left brokers since the last call, and have not come back. */
  takeLeft(): Left {
    const left = this.#left;
    this.#left = new Map();
    return this.#stillLeft(left);
  }

  /** Deletes the files of these replicas after a while, unless they have come back by then. */
  remove(left: Left): void {
    if (left.size === 0) return;
    this.#cluster.clock.schedule(REMOVE_AFTER_MS, () => {
      const still = this.#stillLeft(left);
      for (const { handle } of this.#cluster.brokers.all) {
        const partitions = still.get(handle.id);
        if (partitions === undefined || handle.hasEnded) continue;
        const request = { type: 'remove', partitions, haveMoved: true } as const;
        handle.request(request, Number.POSITIVE_INFINITY).catch(() => undefined);
      }
    });
  }

  #stillLeft(left: ReadonlyMap<number, Iterable<number>>): Left {
    const still = new Map<number, readonly number[]>();
    for (const [broker, ids] of left) {
      const gone = [...ids].filter((id) => this.#cluster.topics.replicasOf(id)?.includes(broker) === false);
      if (gone.length > 0) still.set(broker, gone);
    }
    return still;
  }
}
