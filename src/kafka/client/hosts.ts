// What links and their connections need of the session.
import type { ErrorCode } from '../../engine/common/errors.ts';
import type { PartitionName } from '../../engine/shared/admin-requests.ts';
import type { Security } from './security.ts';
import type { ServedVersions } from './versions.ts';

export interface ConnectionsHost {
  readonly security: Security;
  /** A request was sent: the process has to wait for its answer. */
  engaged(): void;
  /** Requests were answered, or have failed. */
  answered(): void;
  /** What this client knows of brokers and leaders may be outdated. */
  outdated(): void;
  /** A broker has said what it serves. */
  serves(versions: ServedVersions): void;
}

/** Kafka names a partition by its topic, or the topic's id, and its number. */
export interface IdentifiedPartition extends PartitionName {
  readonly topicId: string;
}

export interface LinkHost extends ConnectionsHost {
  partition(id: number): IdentifiedPartition;
  /** A broker has answered with this error: the partition may have another leader. */
  refused(error: ErrorCode): void;
}
