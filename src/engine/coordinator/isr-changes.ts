import { TidemarkError } from '../common/errors.ts';
import type { AlterIsr } from '../core/metadata/commands.ts';
import type { MetadataPartition } from '../core/metadata/image.ts';
import type { Clock } from '../platform/ports.ts';
import { pause } from '../platform/timers.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { PartitionChanges } from './partition-changes.ts';
import type { TopicRegistry } from './topic-registry.ts';

/** The pause before a leader is asked again whether a follower may join the ISR. */
const ADMIT_RETRY_MS = 20;

interface Needs {
  readonly clock: Clock;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  readonly availability: BrokerAvailability;
  readonly changes: PartitionChanges;
}

/** Lets followers leave the ISR and join it again, as their leaders ask. */
export class IsrChanges {
  readonly #cluster: Needs;
  readonly #topics: TopicRegistry;
  readonly #changes: PartitionChanges;
  /** Replicas that are being repaired. They must not join the ISR meanwhile. */
  readonly #barred = new Set<string>();
  /** Replicas that are about to join. A second notice about one of them is ignored. */
  readonly #entering = new Set<string>();
  /** Counts the repairs. A leader's consent from before the end of a repair does not count. */
  #repairs = 0;

  constructor(cluster: Needs) {
    this.#cluster = cluster;
    this.#topics = cluster.topics;
    this.#changes = cluster.changes;
  }

  /**
   * Runs `act`, which takes records away from a replica, while that replica is out of the ISR. The removal is
   * committed first. Later the replica joins again like any other that has caught up.
   */
  async without<T>(broker: number, partition: number, act: () => Promise<T>): Promise<T> {
    const key = keyOf(broker, partition);
    this.#barred.add(key);
    try {
      await this.#changes.change(() => {
        const info = this.#topics.find(partition);
        if (info === undefined || info.leader === broker) return undefined;
        if (!info.isr.includes(broker) && !info.eligible.includes(broker)) return undefined;
        const isr = info.isr.filter((id) => id !== broker);
        return { ...this.#alter(info, isr), losing: broker };
      });
      // A closing cluster may not have committed the removal.
      if (this.#changes.isClosing) throw new TidemarkError('CLOSED', 'The cluster is closing.');
      if (this.#topics.find(partition)?.isr.includes(broker) === true)
        throw new Error('the replica has become the leader');
      return await act();
    } finally {
      this.#barred.delete(key);
      this.#repairs += 1;
    }
  }

  /**
   * Lets a follower join the ISR after it has caught up. First its leader agrees to wait for it, then the new
   * ISR is committed. In the other order the follower could be elected without a record that was acknowledged
   * in between (KIP-497). The leader's consent holds only while the partition does not change and the
   * follower does not restart.
   */
  async expand(handle: BrokerHandle, partition: number): Promise<void> {
    const key = `${keyOf(handle.id, partition)} ${handle.incarnation}`;
    if (this.#entering.has(key)) return;
    this.#entering.add(key);
    const isWaitedFor = await this.#expand(handle, partition);
    this.#entering.delete(key);
    const isOut = this.#topics.find(partition)?.isr.includes(handle.id) === false;
    // The follower can no longer join, so the leader must stop waiting for it.
    if (isWaitedFor && isOut)
      await this.#changes.change(
        () => undefined,
        () => this.#changes.announceAgain(partition),
      );
  }

  /** Returns whether a leader has agreed to wait for the follower. */
  async #expand(handle: BrokerHandle, partition: number): Promise<boolean> {
    const { clock, brokers } = this.#cluster;
    let isWaitedFor = false;
    for (let info = this.#candidate(handle, partition); info !== undefined; ) {
      const repairs = this.#repairs;
      const announcements = this.#changes.announcementsOf(partition);
      const { leader, epoch } = info;
      const request = { type: 'admit', partition, epoch, follower: handle.id } as const;
      const answer = await brokers
        .running(leader)
        ?.request(request)
        .catch(() => false);
      if (answer === true) {
        isWaitedFor = true;
        await this.#enter(handle, info, repairs, announcements);
      }
      if (this.#candidate(handle, partition) === undefined) break;
      await pause(clock, ADMIT_RETRY_MS);
      info = this.#candidate(handle, partition);
    }
    return isWaitedFor;
  }

  /**
   * Commits the larger ISR, unless something has changed since the leader was asked. `asked` is the partition
   * as it was then.
   */
  #enter(
    handle: BrokerHandle,
    asked: MetadataPartition,
    repairs: number,
    announcements: number,
  ): Promise<void> {
    const broker = handle.id;
    return this.#changes.change(() => {
      const info = this.#topics.find(asked.id);
      if (repairs !== this.#repairs || this.#cluster.brokers.running(broker) !== handle) return undefined;
      // An announcement has made the leader forget its consent.
      if (announcements !== this.#changes.announcementsOf(asked.id)) return undefined;
      if (info?.partitionEpoch !== asked.partitionEpoch) return undefined;
      if (this.#barred.has(keyOf(broker, asked.id))) return undefined;
      return this.#alter(
        info,
        info.replicas.filter((id) => id === broker || info.isr.includes(id)),
      );
    });
  }

  /**
   * Removes followers that have not kept up, as the leader of this epoch asks. The leader waits for them
   * until the change is announced. It is announced even if the ISR stays the same: the leader may have agreed
   * to wait for a follower that never joined.
   */
  async shrink(
    leader: BrokerHandle,
    partition: number,
    epoch: number,
    followers: readonly number[],
  ): Promise<void> {
    await this.#changes.change(
      () => {
        const info = this.#topics.find(partition);
        if (info?.leader !== leader.id || info.epoch !== epoch) return undefined;
        if (this.#cluster.brokers.running(leader.id) !== leader) return undefined;
        const isr = info.isr.filter((id) => id === leader.id || !followers.includes(id));
        return isr.length === info.isr.length ? undefined : this.#alter(info, isr);
      },
      () => this.#changes.announceAgain(partition),
    );
  }

  #alter(info: MetadataPartition, isr: readonly number[]): AlterIsr {
    const { availability } = this.#cluster;
    const { id: partition, leader, epoch: leaderEpoch, partitionEpoch } = info;
    const members = isr.map((broker) => ({ broker, epoch: availability.epochOf(broker) }));
    const proposal = { partition, leaderEpoch, partitionEpoch, isr: members };
    return { type: 'alter-isr', broker: leader, epoch: availability.epochOf(leader), ...proposal };
  }

  /** Returns the partition if this broker could join its ISR. */
  #candidate(handle: BrokerHandle, partition: number): MetadataPartition | undefined {
    const { brokers } = this.#cluster;
    if (this.#changes.isClosing || brokers.running(handle.id) !== handle) return undefined;
    if (this.#barred.has(keyOf(handle.id, partition))) return undefined;
    const info = this.#topics.find(partition);
    if (info?.replicas.includes(handle.id) !== true || info.isr.includes(handle.id)) return undefined;
    return brokers.running(info.leader) === undefined ? undefined : info;
  }
}

function keyOf(broker: number, partition: number): string {
  return `${broker} ${partition}`;
}
