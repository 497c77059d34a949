import { channel } from 'node:diagnostics_channel';
import type { BrokerChange, RecoveryReport } from '../engine/common/status-types.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import { callListener } from '../engine/platform/timers.ts';
import type { TopicInfo } from '../engine/shared/client-messages.ts';

/** A partition has a new leader, or none. */
export interface LeaderChange {
  readonly topic: string;
  readonly partition: number;
  /** The id of the new leader. It is -1 if no replica can lead the partition, and `reason` then says why. */
  readonly leader: number;
  readonly previous: number;
  readonly epoch: number;
  readonly reason?: string;
}

/** The in-sync replicas of a partition have changed. */
export interface IsrChange {
  readonly topic: string;
  readonly partition: number;
  readonly isr: readonly number[];
  readonly previous: readonly number[];
  /**
   * All current replicas of the partition. If a broker has left `isr` and is not listed here either, its replica was
   * reassigned and did not fall behind.
   */
  readonly replicas: readonly number[];
}

export interface ClusterEvents {
  broker: [change: BrokerChange];
  leader: [change: LeaderChange];
  isr: [change: IsrChange];
  /** A broker has found corruption in its files. The report says whether it was repaired, or what to do. */
  damage: [report: RecoveryReport];
}

/** Changes that happened together, grouped by event name. One broker failure may change thousands of partitions. */
export type Changes = { readonly [Name in keyof ClusterEvents]?: readonly ClusterEvents[Name][0][] };

const channels = {
  broker: channel('tidemark:broker'),
  leader: channel('tidemark:leader'),
  isr: channel('tidemark:isr'),
  damage: channel('tidemark:damage'),
};

/**
 * Finds the changes of leaders and ISRs by comparing each announced topic with its previous version.
 *
 * @internal
 */
export class PartitionTracker {
  readonly #known = new Map<string, readonly PartitionInfo[]>();

  constructor(topics: ReadonlyMap<string, TopicInfo>) {
    for (const { name, partitions } of topics.values()) this.#known.set(name, partitions);
  }

  /** Returns undefined if no leader and no ISR has changed. */
  update(changed: readonly TopicInfo[], removed: readonly string[]): Changes | undefined {
    const leaders: LeaderChange[] = [];
    const isrs: IsrChange[] = [];
    for (const name of removed) this.#known.delete(name);
    for (const { name: topic, partitions } of changed) {
      const before = this.#known.get(topic) ?? [];
      this.#known.set(topic, partitions);
      for (const info of partitions) {
        const previous = before[info.partition];
        // Skip new partitions and unchanged ones. An unchanged partition keeps the same info object.
        if (previous === undefined || previous === info) continue;
        const { partition, leader, epoch, isr, replicas, unavailable: reason } = info;
        if (leader !== previous.leader)
          leaders.push({
            topic,
            partition,
            leader,
            previous: previous.leader,
            epoch,
            ...(reason !== undefined && { reason }),
          });
        if (isr.length !== previous.isr.length || isr.some((id) => !previous.isr.includes(id)))
          isrs.push({ topic, partition, isr, previous: previous.isr, replicas });
      }
    }
    return leaders.length + isrs.length > 0 ? { leader: leaders, isr: isrs } : undefined;
  }
}

/** Emits each change as an event of the cluster, and publishes it on its diagnostics_channel. */
export function publish(
  clusterId: string,
  changes: Changes,
  events: { emit(name: keyof ClusterEvents, change: object): unknown },
): void {
  for (const [name, all] of Object.entries(changes) as [keyof ClusterEvents, readonly object[]][]) {
    for (const change of all) {
      channels[name].publish({ clusterId, ...change });
      callListener(() => events.emit(name, change));
    }
  }
}
