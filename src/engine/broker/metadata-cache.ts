import type { ClusterConfigDescription } from '../common/cluster-config.ts';
import type { BrokerEndpoint, ScramCredential } from '../common/types.ts';
import { Authorizer, authorizerSettings } from '../core/access/authorizer.ts';
import type { AdminRequest } from '../shared/admin-requests.ts';
import { AttachClient, type ClusterHandle } from '../shared/attach-channel.ts';
import {
  type NewProducer,
  type TopicAnswer,
  type TopicInfo,
  type TopicNotice,
  withChange,
} from '../shared/client-messages.ts';
import type { AccessRules, ClusterView, CredentialRequest } from '../shared/control-messages.ts';
import type { BrokerMetadataCache } from './broker-host.ts';

/**
 * All topics and brokers of the cluster. The main thread sends every change, so that requests for metadata
 * are answered without asking it. Changes that clients request go to the main thread.
 */
export class ThreadMetadataCache implements BrokerMetadataCache {
  clusterId = '';
  config: ClusterConfigDescription = {};
  readonly topics = new Map<string, TopicInfo>();
  partitionCount = 0;
  authorizer = new Authorizer([], authorizerSettings({}));
  readonly #channel: AttachClient;
  readonly #namesById = new Map<string, string>();
  #brokers: ReadonlyMap<number, BrokerEndpoint> = new Map();
  /** Notices that arrive before the view. The view may already contain their changes. */
  #early: TopicNotice[] | undefined = [];

  private constructor(handle: ClusterHandle) {
    this.#channel = new AttachClient(handle, (name, argument) => this.#notice(name, argument));
  }

  static async open(handle: ClusterHandle): Promise<ThreadMetadataCache> {
    const metadata = new ThreadMetadataCache(handle);
    try {
      metadata.#begin((await metadata.#channel.ask('view', undefined)) as ClusterView);
      return metadata;
    } catch (error) {
      metadata.close();
      throw error;
    }
  }

  get brokers(): ReadonlyMap<number, BrokerEndpoint> {
    return this.#brokers;
  }

  advertise(endpoints: readonly BrokerEndpoint[]): void {
    this.#setBrokers(endpoints);
  }

  #setBrokers(endpoints: readonly BrokerEndpoint[]): void {
    this.#brokers = new Map(endpoints.map((endpoint) => [endpoint.id, endpoint]));
  }

  topicById(id: string): TopicInfo | undefined {
    return this.topics.get(this.#namesById.get(id) ?? '');
  }

  find(name: string, partition = 0): Promise<TopicInfo | undefined> {
    return this.#ask('topic', name, partition);
  }

  provide(name: string): Promise<TopicInfo | undefined> {
    return this.#ask('provide', name, 0);
  }

  async #ask(question: 'topic' | 'provide', name: string, partition: number): Promise<TopicInfo | undefined> {
    const known = (): TopicInfo | undefined => {
      const topic = this.topics.get(name);
      return topic?.partitions[partition] === undefined ? undefined : topic;
    };
    const before = known();
    if (before !== undefined) return before;
    const { topic } = (await this.#channel.ask(question, name)) as TopicAnswer;
    return known() ?? topic;
  }

  administer(request: AdminRequest): Promise<unknown> {
    return this.#channel.ask('admin', request);
  }

  newProducer(): Promise<NewProducer> {
    return this.#channel.ask('producer-id', undefined) as Promise<NewProducer>;
  }

  credentialOf(request: CredentialRequest): Promise<ScramCredential> {
    return this.#channel.ask('credential', request) as Promise<ScramCredential>;
  }

  close(): void {
    this.#channel.close();
  }

  #begin({ clusterId, config, brokers, topics, access, version }: ClusterView): void {
    this.clusterId = clusterId;
    this.config = config;
    this.#setAccess(access);
    this.#setBrokers(brokers);
    for (const name of this.topics.keys()) this.#remove(name);
    for (const topic of topics) this.#put(topic);
    const early = this.#early ?? [];
    this.#early = undefined;
    for (const notice of early) if (notice.version > version) this.#change(notice);
  }

  /** The main thread sends rules in order, so the rules of the view replace all earlier ones. */
  #setAccess({ acls }: AccessRules): void {
    this.authorizer = new Authorizer(acls, authorizerSettings(this.config));
  }

  #notice(name: string, argument: unknown): void {
    if (name === 'access') this.#setAccess(argument as AccessRules);
    if (name !== 'topics') return;
    if (this.#early === undefined) this.#change(argument as TopicNotice);
    else this.#early.push(argument as TopicNotice);
  }

  #change({ changed, removed }: TopicNotice): void {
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
