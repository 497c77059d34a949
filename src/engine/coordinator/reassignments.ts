import { TidemarkError } from '../common/errors.ts';
import { retry } from '../common/retry.ts';
import type { ElectionResult, Reassignment, ReplicaProgress } from '../common/status-types.ts';
import type { ReassignTarget } from '../core/metadata/commands.ts';
import { noCandidateError } from '../core/metadata/decide-partitions.ts';
import { ENDED_CODES, isReassigning } from '../core/metadata/decide-reassignment.ts';
import { awaitedReplicas } from '../core/metadata/election.ts';
import type { MetadataImage, MetadataPartition } from '../core/metadata/image.ts';
import { type Replacement, replacementAmong } from '../core/metadata/replacement.ts';
import type { ElectionRequest } from '../shared/admin-requests.ts';
import type { CoordinatorContext } from './context.ts';
import type { PartitionChanges } from './partition-changes.ts';

const DRAIN_POLL_MS = 50;
/** Many times the interval at which `tidemark brokers remove` polls. */
const DRAIN_LEASE_MS = 3_000;

interface ReassignmentsDeps
  extends Pick<CoordinatorContext, 'clock' | 'metadata' | 'brokers' | 'availability' | 'loads'> {
  readonly changes: PartitionChanges;
}

/** Handles admin requests about replicas and leaders: reassignments, elections, and draining a broker. */
export class Reassignments {
  readonly #deps: ReassignmentsDeps;
  readonly #drains = new Set<Promise<void>>();
  /** Maps each broker whose drain is being polled to the end of its lease. */
  readonly #drainLeases = new Map<number, number>();

  constructor(deps: ReassignmentsDeps) {
    this.#deps = deps;
  }

  get #image(): MetadataImage {
    return this.#deps.metadata.image;
  }

  /** Starts moving partitions. Resolves when the change is announced, without waiting for the records to be copied. */
  async reassign(
    targets: readonly ReassignTarget[],
    throttle: number | undefined,
    timeoutMs: number,
  ): Promise<void> {
    // After a cancellation, the brokers are usable at once. A caller that is still polling takes a new lease.
    if (targets.some(({ replicas }) => replicas === null)) this.#drainLeases.clear();
    await this.#deps.changes.submit({ type: 'reassign', targets, throttle }, timeoutMs);
  }

  /** Changes the number of replicas of every partition of a topic. */
  async resize(
    topic: string,
    replicationFactor: number,
    throttle: number | undefined,
    timeoutMs: number,
  ): Promise<void> {
    const image = this.#image;
    const replacement = this.#replacement();
    const ids = image.topic(topic)?.partitions ?? [];
    if (ids.length === 0)
      throw new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', `There is no topic '${topic}'.`);
    const targets = ids.map((id): ReassignTarget => {
      const { partition, replicas, removing, isr } = image.partition(id) as MetadataPartition;
      const staying = replicas.filter((broker) => !removing.includes(broker));
      const next =
        staying.length < replicationFactor
          ? replacement.extend(staying, replicationFactor)
          : replacement.reduce(staying, isr, replicationFactor);
      return { topic, partition, replicas: next };
    });
    await this.reassign(targets, throttle, timeoutMs);
  }

  list(): Reassignment[] {
    return this.#moving().map((partition) => {
      const { topic, partition: index, replicas, adding, removing, throttle } = partition;
      return {
        topic,
        partition: index,
        replicas,
        adding: adding.filter((broker) => !removing.includes(broker)),
        removing,
        progress: this.#progressOf(partition),
        ...(throttle === null ? undefined : { throttleBytesPerSecond: throttle }),
      };
    });
  }

  /**
   * Cancels the reassignments of these partitions, or all of them: the partitions keep their previous
   * replicas.
   */
  async cancel(
    partitions: readonly Pick<ReassignTarget, 'topic' | 'partition'>[] | undefined,
    timeoutMs: number,
  ): Promise<void> {
    const { clock } = this.#deps;
    const deadlineMs = clock.nowMs() + timeoutMs;
    await retry(
      async () => {
        const moves = partitions ?? this.#moving();
        const targets = moves.map(({ topic, partition }) => ({ topic, partition, replicas: null }));
        if (targets.length > 0) await this.reassign(targets, undefined, deadlineMs - clock.nowMs());
      },
      // When cancelling all reassignments, one may end by itself meanwhile. Retry with those that remain.
      ({ code }) => partitions === undefined && ENDED_CODES.includes(code),
    );
  }

  /** Elects leaders for the requested partitions. Partitions that need no election are left out of the results. */
  async elect(request: Omit<ElectionRequest, 'type'>): Promise<ElectionResult[]> {
    const { topics, partitions, election, timeoutMs } = request;
    const image = this.#image;
    for (const topic of topics ?? []) {
      if (image.topic(topic) === undefined)
        throw new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', `There is no topic '${topic}'.`);
    }
    const requested =
      partitions === undefined
        ? image.partitions().filter(({ topic }) => topics === undefined || topics.includes(topic))
        : partitions.flatMap(({ topic, partition }) => image.partitionOf(topic, partition) ?? []);
    const needed = requested.filter((partition) => this.#needsElection(partition, election));
    const results = await Promise.all(needed.map((partition) => this.#elect(partition, election, timeoutMs)));
    return results.filter((result) => result !== undefined);
  }

  /**
   * Whether a partition needs this election. Without a quorum, the metadata may still name a leader that is
   * down.
   */
  #needsElection({ leader, replicas }: MetadataPartition, election: 'preferred' | 'unclean'): boolean {
    if (!this.#deps.availability.isLive(leader)) return true;
    return election === 'preferred' && leader !== replicas[0];
  }

  async #elect(
    info: MetadataPartition,
    election: 'preferred' | 'unclean',
    timeoutMs: number,
  ): Promise<ElectionResult | undefined> {
    const { topic, partition, replicas } = info;
    const { availability, changes } = this.#deps;
    const leader = availability.isLive(info.leader) ? info.leader : -1;
    const candidates = election === 'unclean' ? replicas : replicas.slice(0, 1);
    try {
      // Check this before submitting the command. If all candidates are down, there may be no quorum to reject it.
      if (!candidates.some((id) => availability.isLive(id))) throw noCandidateError(info, election);
      const command = { type: 'elect-leader', topic, partition, election } as const;
      const result = await changes.submit(command, timeoutMs);
      return { topic, partition, leader: result.leader };
    } catch (error) {
      if (!(error instanceof TidemarkError) || error.code === 'CLOSED') throw error;
      // The partition got its leader in the meantime.
      if (error.code === 'ELECTION_NOT_NEEDED') return undefined;
      return { topic, partition, leader, code: error.code, error: error.message };
    }
  }

  /** Moves all replicas away from a broker, and then runs `action` before the broker can get new ones. */
  async drain<T>(
    broker: number,
    throttle: number | undefined,
    timeoutMs: number,
    action: () => Promise<T>,
  ): Promise<T> {
    const { clock, availability } = this.#deps;
    const deadlineMs = clock.nowMs() + timeoutMs;
    const attempt = async (): Promise<T> => {
      const drain = this.#drain(broker, throttle, deadlineMs);
      this.#drains.add(drain);
      await drain.finally(() => this.#drains.delete(drain));
      return action();
    };
    // `action` refuses a broker that got another replica after all, from a change that was already under way.
    const hasNewReplica = ({ code }: TidemarkError): boolean =>
      code === 'INVALID_ARGUMENT' && this.#image.partitionsOn(broker).length > 0;
    return availability.whileDraining(broker, () => retry(attempt, hasNewReplica));
  }

  /**
   * One step of a drain whose caller polls, as `tidemark brokers remove` does. It starts the moves. No replicas are then
   * moved onto the broker until endDrainLease(), or until the caller has not polled for DRAIN_LEASE_MS. New topics still
   * use the broker, because the caller may have given up.
   */
  async continueDrain(broker: number, throttle: number | undefined, timeoutMs: number): Promise<void> {
    this.#drainLeases.set(broker, Number.POSITIVE_INFINITY);
    try {
      await this.#moveAway(broker, throttle, timeoutMs);
      this.#drainLeases.set(broker, this.#deps.clock.nowMs() + DRAIN_LEASE_MS);
    } catch (error) {
      this.endDrainLease(broker);
      throw error;
    }
  }

  endDrainLease(broker: number): void {
    this.#drainLeases.delete(broker);
  }

  isDraining(broker: number): boolean {
    const { availability, clock } = this.#deps;
    return availability.isDraining(broker) || clock.nowMs() < (this.#drainLeases.get(broker) ?? 0);
  }

  /**
   * Starts moving all replicas away from a broker, except those that are already leaving. If any replica cannot be
   * moved, no move is started.
   */
  #moveAway(broker: number, throttle: number | undefined, timeoutMs: number): Promise<void> {
    const { clock } = this.#deps;
    const deadlineMs = clock.nowMs() + timeoutMs;
    let candidates: number[] = [];
    const attempt = async (): Promise<void> => {
      const staying = this.#image.partitionsOn(broker).filter(({ removing }) => !removing.includes(broker));
      if (staying.length === 0) return;
      candidates = this.#deps.brokers.ids.filter((id) => this.#takesReplicas(id));
      const replacement = this.#replacement();
      const targets = staying.map(({ topic, partition, replicas, removing }): ReassignTarget => {
        const remaining = replicas.filter((id) => !removing.includes(id));
        return { topic, partition, replicas: replacement.replace(remaining, broker) };
      });
      await this.reassign(targets, throttle, deadlineMs - clock.nowMs());
    };
    // A chosen broker may have begun to leave before the moves were committed. Choose again then.
    return retry(
      attempt,
      ({ code }) =>
        code === 'INVALID_REPLICA_ASSIGNMENT' && !candidates.every((id) => this.#takesReplicas(id)),
    );
  }

  /** Resolves when the drains that are now in progress have ended. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.#drains);
  }

  async #drain(broker: number, throttle: number | undefined, deadlineMs: number): Promise<void> {
    const { clock, changes, availability } = this.#deps;
    for (;;) {
      if (changes.isClosing) throw drainInterruptedError(broker);
      const held = this.#image.partitionsOn(broker);
      if (held.length === 0) return;
      const leftMs = deadlineMs - clock.nowMs();
      if (leftMs <= 0) throw drainTimeoutError(broker, held, (id) => availability.isLive(id));
      await this.#moveAway(broker, throttle, leftMs);
      // This timer keeps the process alive, because the caller may have nothing else that does.
      await new Promise<void>((resolve) => {
        clock.scheduleKeepAlive(DRAIN_POLL_MS, resolve);
      });
    }
  }

  #moving(): MetadataPartition[] {
    return this.#image.partitions().filter(isReassigning);
  }

  #takesReplicas(broker: number): boolean {
    return this.#deps.availability.isLive(broker) && !this.isDraining(broker);
  }

  #replacement(): Replacement {
    const brokers = this.#image.brokers().filter(({ id }) => this.#takesReplicas(id));
    return replacementAmong(this.#image, brokers, (id) => this.#deps.loads.ofBroker(id));
  }

  /** Returns how many of the leader's current records each new replica has. */
  #progressOf({ id, leader, adding, removing, isr }: MetadataPartition): ReplicaProgress[] {
    const { brokers } = this.#deps;
    const start = leader === -1 ? 0 : brokers.get(leader).table.loadLogStart(id);
    const totalRecords = leader === -1 ? 0 : Math.max(0, brokers.logEnd(leader, id).leo - start);
    return adding
      .filter((broker) => !removing.includes(broker))
      .map((broker) => {
        const copied = Math.max(0, brokers.logEnd(broker, id).leo - start);
        return {
          broker,
          doneRecords: Math.min(copied, totalRecords),
          totalRecords,
          inSync: isr.includes(broker),
        };
      });
  }
}

function drainTimeoutError(
  broker: number,
  held: readonly MetadataPartition[],
  isLive: (id: number) => boolean,
): TidemarkError {
  const deadTargetOf = (each: MetadataPartition) => awaitedReplicas(each, isLive).find((id) => !isLive(id));
  const blocked = held.find((each) => deadTargetOf(each) !== undefined);
  const { topic, partition } = blocked ?? held[0];
  const hint =
    blocked === undefined
      ? 'They go on moving: check admin.listReassignments(), and try again later.'
      : `Its reassignment waits for broker ${deadTargetOf(blocked)}, which is down. First start or remove that broker, or cancel the reassignment.`;
  return new TidemarkError(
    'REQUEST_TIMED_OUT',
    `Broker ${broker} still holds replicas of ${held.length} partitions, for example of partition ${partition} of '${topic}'. ${hint}`,
  );
}

function drainInterruptedError(broker: number): TidemarkError {
  return new TidemarkError(
    'CLOSED',
    `The cluster was closed before broker ${broker} was empty, so the broker was not removed. Its replicas go on moving after the next start.`,
  );
}
