// The calls that clients can make to the thread that started the cluster. `Cluster` implements them.
import type { ClusterStatus } from '../engine/common/status-types.ts';
import type { BackupPoint, BackupPointRequest } from '../engine/shared/backup-point.ts';
import type { Attachment, ClientEndpoint, MetadataCalls } from '../engine/shared/client-messages.ts';
import type { Health } from '../monitor/health.ts';
import type { Problem } from '../monitor/problems.ts';
import type { StorageUse } from '../monitor/status.ts';

/** The calls that are available to clients in any thread or process. */
export interface ClientCalls extends MetadataCalls {
  /**
   * Shows that the cluster responds. Returns an error message if full or failed disks leave no broker able to write.
   */
  ping(): string | undefined;
  status(): ClusterStatus;
  health(): Health;
  problems(): Promise<Problem[]>;
  storage(): Promise<StorageUse>;
  'take-backup-point'(request: BackupPointRequest): Promise<BackupPoint>;
  'release-backup-point'(id: string): unknown;
}

/** The calls for clients in other threads of the cluster's process, which share memory with the brokers. */
export interface ThreadCalls extends ClientCalls {
  attach(threadId: number): Promise<ThreadAttachment>;
  detach(client: number): unknown;
  /** Connects a client to a broker that has just started or restarted. */
  link(between: { readonly client: number; readonly broker: number }): Promise<ClientEndpoint>;
}

export interface ThreadAttachment {
  readonly memory: WebAssembly.Memory;
  readonly module: WebAssembly.Module;
  readonly attachment: Attachment;
  readonly deliveryTimeoutMs: number;
}
