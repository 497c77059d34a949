import type { ClusterConfigDescription } from '../../common/cluster-config.ts';
import type { BrokerEndpoint } from '../../common/types.ts';
import type { Authorizer } from '../../core/access/authorizer.ts';
import type { AdminRequest } from '../../shared/admin-requests.ts';
import type { NewProducer, TopicInfo } from '../../shared/client-messages.ts';

/** A broker's copy of the cluster's metadata. Changes go through the main thread. */
export interface MetadataCache {
  readonly clusterId: string;
  readonly config: ClusterConfigDescription;
  /** The running brokers, by id. */
  readonly brokers: ReadonlyMap<number, BrokerEndpoint>;
  readonly topics: ReadonlyMap<string, TopicInfo>;
  /** The number of partitions of all topics. */
  readonly partitionCount: number;
  /** Decides what clients may do. Replaced when the ACLs change. */
  readonly authorizer: Authorizer;
  topicById(id: string): TopicInfo | undefined;
  /** Finds a topic. Asks the main thread if this broker does not know the topic or the partition yet. */
  find(name: string, partition?: number): Promise<TopicInfo | undefined>;
  /** Finds a topic, or creates it if that is allowed. */
  provide(name: string): Promise<TopicInfo | undefined>;
  /** Sends a request to the main thread, which carries it out as for the Admin of the in-process client. */
  administer(request: AdminRequest): Promise<unknown>;
  newProducer(): Promise<NewProducer>;
}
