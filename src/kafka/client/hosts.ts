// The session, as links and their connections see it.
import type { ErrorCode } from '../../engine/common/errors.ts';
import type { PartitionName } from '../../engine/shared/admin-requests.ts';
import type { Security } from './security.ts';
import type { SupportedVersions } from './versions.ts';

export interface ConnectionsHost {
  readonly security: Security;
  /** The process has to stay alive for the response. */
  onRequestSent(): void;
  /** Requests have completed or failed. */
  onSettled(): void;
  /** The cached brokers and leaders may be stale. */
  outdated(): void;
  onApiVersions(versions: SupportedVersions): void;
}

/** Kafka identifies a partition by its topic's name or id, and its number. */
export interface IdentifiedPartition extends PartitionName {
  readonly topicId: string;
}

export interface LinkHost extends ConnectionsHost {
  partition(id: number): IdentifiedPartition;
  /** A broker has responded with this error: the partition may have another leader. */
  onError(error: ErrorCode): void;
}
