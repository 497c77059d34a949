import type { ClusterConfigDescription } from '../common/cluster-config.ts';
import type { BrokerEndpoint } from '../common/types.ts';
import { Authorizer, authorizerSettings } from '../core/access/authorizer.ts';
import type { Administer } from '../shared/admin-requests.ts';
import { AttachClient, type ChannelPlatform, type ClusterHandle } from '../shared/attach-channel.ts';
import {
  type AccessRules,
  type ClusterNotification,
  type NewProducer,
  type TopicInfo,
  type TopicNotification,
  withChange,
} from '../shared/client-messages.ts';
import type { Authenticator, BrokerCalls, ClusterView } from '../shared/control-messages.ts';
import type { BrokerMetadataCache } from './broker-services.ts';

/**
 * All topics and brokers of the cluster. The main thread pushes every change, so that Metadata requests are
 * served locally. Changes that clients request are forwarded to the main thread.
 */
export class ThreadMetadataCache implements BrokerMetadataCache {
  clusterId = '';
  config: ClusterConfigDescription = {};
  brokers: ReadonlyMap<number, BrokerEndpoint> = new Map();
  readonly topics = new Map<string, TopicInfo>();
  partitionCount = 0;
  authorizer = new Authorizer([], authorizerSettings({}));
  readonly authenticator: Authenticator = {
    challengeFor: (request) => this.#channel.request('challenge', request),
    logIn: (attempt) => this.#channel.request('login', attempt),
    cancelLogin: (login) => void this.#channel.request('cancel-login', login).catch(() => undefined),
  };
  readonly administer = ((request) => this.#channel.request('admin', request)) as Administer;
  readonly #channel: AttachClient<BrokerCalls>;
  readonly #namesById = new Map<string, string>();
  /**
   * The topic notifications that arrived before the initial snapshot of the cluster. #initialize() applies those that
   * are newer than the snapshot, and sets this field to undefined.
   */
  #buffered: TopicNotification[] | undefined = [];

  private constructor(handle: ClusterHandle, platform: ChannelPlatform) {
    this.#channel = new AttachClient(platform, handle, (...notification) =>
      this.#onNotification(...notification),
    );
  }

  static async open(handle: ClusterHandle, platform: ChannelPlatform): Promise<ThreadMetadataCache> {
    const metadata = new ThreadMetadataCache(handle, platform);
    try {
      metadata.#initialize(await metadata.#channel.request('view'));
      return metadata;
    } catch (error) {
      metadata.close();
      throw error;
    }
  }

  advertise(endpoints: readonly BrokerEndpoint[]): void {
    this.brokers = new Map(endpoints.map((endpoint) => [endpoint.id, endpoint]));
  }

  topicById(id: string): TopicInfo | undefined {
    return this.topics.get(this.#namesById.get(id) ?? '');
  }

  find(name: string, partition = 0): Promise<TopicInfo | undefined> {
    return this.#lookUp('topic', name, partition);
  }

  findOrCreate(name: string): Promise<TopicInfo | undefined> {
    return this.#lookUp('provide', name, 0);
  }

  async #lookUp(
    requestName: 'topic' | 'provide',
    name: string,
    partition: number,
  ): Promise<TopicInfo | undefined> {
    const cached = (): TopicInfo | undefined => {
      const topic = this.topics.get(name);
      return topic?.partitions[partition] === undefined ? undefined : topic;
    };
    const before = cached();
    if (before !== undefined) return before;
    const { topic } = await this.#channel.request(requestName, name);
    return cached() ?? topic;
  }

  newProducer(): Promise<NewProducer> {
    return this.#channel.request('producer-id');
  }

  close(): void {
    this.#channel.close();
  }

  #initialize({ clusterId, config, brokers, topics, access, version }: ClusterView): void {
    this.clusterId = clusterId;
    this.config = config;
    this.#setAccess(access);
    this.advertise(brokers);
    for (const topic of topics) this.#put(topic);
    const buffered = this.#buffered ?? [];
    this.#buffered = undefined;
    for (const notification of buffered) if (notification.version > version) this.#applyChanges(notification);
  }

  /**
   * Replaces the ACLs. They need no version check, because the main thread sends snapshots and notifications in order.
   */
  #setAccess({ acls }: AccessRules): void {
    this.authorizer = new Authorizer(acls, authorizerSettings(this.config));
  }

  #onNotification(...[name, argument]: ClusterNotification): void {
    if (name === 'access') this.#setAccess(argument);
    if (name !== 'topics') return;
    if (this.#buffered === undefined) this.#applyChanges(argument);
    else this.#buffered.push(argument);
  }

  #applyChanges({ changed, removed }: TopicNotification): void {
    for (const change of changed) this.#put(withChange(this.topics.get(change.name), change));
    for (const name of removed) this.#remove(name);
  }

  #remove(name: string): void {
    const topic = this.topics.get(name);
    if (topic === undefined) return;
    this.#namesById.delete(topic.topicId);
    this.topics.delete(name);
    this.partitionCount -= topic.partitions.length;
  }

  #put(topic: TopicInfo): void {
    this.partitionCount += topic.partitions.length - (this.topics.get(topic.name)?.partitions.length ?? 0);
    this.topics.set(topic.name, topic);
    this.#namesById.set(topic.topicId, topic.name);
  }
}
