import type { DataDirectory } from '../data-directory/data-directory.ts';
import type { Clock } from '../platform/ports.ts';
import type { OpenedReplica } from '../shared/control-messages.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerLifecycle } from './broker-lifecycle.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { ClusterListener } from './cluster-listener.ts';
import type { IsrChanges } from './isr-changes.ts';
import type { Metadata } from './metadata/metadata.ts';
import type { PartitionChanges } from './partition-changes.ts';
import type { Reassignments } from './reassignments.ts';
import type { ReplicaMoves } from './replica-moves.ts';
import type { TopicRegistry } from './topic-registry.ts';
import type { TurnQueue } from './turn-queue.ts';

/**
 * The parts of the coordinator, in the order in which it builds them. Each part names those that it needs, and they all come
 * before it here.
 */
export interface Parts {
  readonly clock: Clock;
  readonly directory: DataDirectory;
  readonly brokers: BrokerRegistry;
  readonly availability: BrokerAvailability;
  readonly metadata: Metadata;
  readonly topics: TopicRegistry;
  readonly listeners: ReadonlySet<ClusterListener>;
  /** A broker without a heartbeat for this long is fenced. */
  readonly sessionMs: number;
  /** Returns a broker's directory, or '' if it keeps no files. */
  homeOf(broker: number): string;
  /** A broker has repaired its logs of these partitions, so that they match those of the other replicas. */
  opened(broker: number, replicas: readonly OpenedReplica[]): void;
  /** A broker has joined the others, or is back. */
  joined(): void;
  readonly moves: ReplicaMoves;
  readonly changes: PartitionChanges;
  readonly isr: IsrChanges;
  readonly turns: TurnQueue;
  readonly lifecycle: BrokerLifecycle;
  readonly reassignments: Reassignments;
}
