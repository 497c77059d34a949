import type { TopicConfig } from '../common/config.ts';
import type { PartitionInfo } from '../common/types.ts';
import type { Acl } from '../core/access/acl.ts';
import type { AdminRequest } from './admin-requests.ts';
import type { LinkAddresses } from './client-frames.ts';

// Messages about the cluster between the main thread and client threads.

/** The calls that the main thread serves for every client and broker. */
export interface MetadataCalls {
  topic(name: string): TopicResponse;
  /** Like `topic`, but creates a missing topic if the cluster's settings allow it. */
  provide(name: string): Promise<TopicResponse>;
  /** Runs an admin request. AdminResults lists the result type of each request. */
  admin(request: AdminRequest): Promise<unknown>;
  'producer-id'(): Promise<NewProducer>;
}

/** What the main thread broadcasts to other threads and processes. */
export type ClusterNotification =
  | [name: 'topics', argument: TopicNotification]
  | [name: 'broker', argument: BrokerEvent]
  | [name: 'access', argument: AccessRules]
  | [name: 'closing', argument: undefined];

export interface AccessRules {
  readonly acls: readonly Acl[];
}

/** The identity of an idempotent producer. */
export interface NewProducer {
  readonly producerId: number;
  readonly producerEpoch: number;
}

/** A client's link to one incarnation of a broker. Each restart of the broker is a new incarnation. */
export interface ClientEndpoint {
  readonly broker: number;
  readonly incarnation: number;
  readonly rack: string | null;
  readonly addresses: LinkAddresses;
}

/** What a client gets when it attaches to the cluster. */
export interface Attachment {
  readonly client: number;
  readonly bell: number;
  readonly workspace: number;
  readonly endpoints: readonly ClientEndpoint[];
}

/** A topic as clients know it. */
export interface TopicInfo {
  readonly name: string;
  readonly topicId: string;
  readonly config: TopicConfig;
  readonly partitions: readonly PartitionInfo[];
  /** Increases with every change of any topic. Versions are comparable only if they come from the same host process. */
  readonly version: number;
}

/** A changed topic, with only the partitions that changed. */
export interface TopicChange extends Omit<TopicInfo, 'partitions'> {
  readonly changed: readonly PartitionInfo[];
}

/** Applies a change to a topic. The first change of a topic has all of its partitions. */
export function withChange(known: TopicInfo | undefined, { changed, ...topic }: TopicChange): TopicInfo {
  const partitions = known?.partitions.slice() ?? [];
  for (const info of changed) partitions[info.partition] = info;
  return { ...topic, partitions };
}

/** Topics that were changed or deleted. */
export interface TopicNotification {
  /** The version of the cluster's topics after these changes. */
  readonly version: number;
  /** The offset in the metadata log up to which the client is current once it has applied these changes. */
  readonly offset: number;
  readonly changed: readonly TopicChange[];
  readonly removed: readonly string[];
}

/** The result of looking up a topic, as of `version`. `topic` is undefined if no topic had the requested name. */
export interface TopicResponse {
  readonly version: number;
  readonly topic: TopicInfo | undefined;
}

/** A change in the state of a broker, or of a client's link to it. */
export interface BrokerEvent {
  readonly what: 'ended' | 'hangs' | 'started' | 'disconnected';
  readonly broker: number;
  /**
   * The incarnation of the broker. It is 0 for 'started', where the client learns it from the endpoint of its new link.
   */
  readonly incarnation: number;
  readonly message: string;
  /** The client that lost its link. Only set for 'disconnected'. */
  readonly client?: number;
}
