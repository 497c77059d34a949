import type { DataDirectory } from '../data-directory/data-directory.ts';
import type { Clock } from '../platform/ports.ts';
import type { OpenedReplica } from '../shared/control-messages.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { ClusterListener } from './cluster-listener.ts';
import type { LoadTracker } from './load-tracker.ts';
import type { Metadata } from './metadata/metadata.ts';
import type { TopicRegistry } from './topic-registry.ts';

/** The state of a cluster that the coordinator's components share. Each component picks what it needs. */
export interface CoordinatorContext {
  readonly clock: Clock;
  readonly directory: DataDirectory;
  readonly metadata: Metadata;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  readonly availability: BrokerAvailability;
  readonly loads: LoadTracker;
  readonly listeners: ReadonlySet<ClusterListener>;
  /** Returns a broker's directory, or '' if it keeps no files. */
  logDirOf(broker: number): string;
  /** Called when a broker has opened these logs and repaired them to match the other replicas. */
  onLogsOpened(broker: number, replicas: readonly OpenedReplica[]): void;
}
