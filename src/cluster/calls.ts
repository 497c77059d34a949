// The calls that a cluster's thread serves for its clients. `Cluster` implements them.
import type { ClusterStatus } from '../engine/common/status-types.ts';
import type { BackupPoint, BackupPointRequest } from '../engine/shared/backup-point.ts';
import type { Attachment, ClientEndpoint, MetadataCalls } from '../engine/shared/client-messages.ts';
import type { Health } from '../monitor/health.ts';
import type { Problem } from '../monitor/problems.ts';
import type { StorageUse } from '../monitor/status.ts';

/** For clients in any thread or process. */
export interface ClientCalls extends MetadataCalls {
  /** Returns why no broker can store anything, if the reason is a full or failed disk. */
  ping(): string | undefined;
  status(): ClusterStatus;
  health(): Health;
  problems(): Promise<Problem[]>;
  storage(): Promise<StorageUse>;
  // These two calls take and release a backup point. They keep the term "cut", because their names travel between
  // processes, which may run different versions of Tidemark.
  'take-cut'(request: BackupPointRequest): Promise<BackupPoint>;
  'release-cut'(id: string): unknown;
}

/** For clients in other threads of this process, which share its memory. */
export interface ThreadCalls extends ClientCalls {
  attach(threadId: number): Promise<ThreadAttachment>;
  detach(client: number): unknown;
  /** Links a client to the new incarnation of a broker that has restarted. */
  link(between: { readonly client: number; readonly broker: number }): Promise<ClientEndpoint>;
}

export interface ThreadAttachment {
  readonly memory: WebAssembly.Memory;
  readonly module: WebAssembly.Module;
  readonly attachment: Attachment;
  readonly deliveryTimeoutMs: number;
}
