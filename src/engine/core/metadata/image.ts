import { show, TidemarkError } from '../../common/errors.ts';
import type { PartitionInfo, ScramCredential } from '../../common/types.ts';
import type { Acl } from '../access/acl.ts';
import { IdSet, PersistentMap } from './persistent-map.ts';
import type { ConfigValues, MetadataRecord, RegistrationState } from './records.ts';
import { checkTopicName } from './topic-name.ts';

export interface BrokerRegistration {
  readonly id: number;
  /** Unique to this registration. */
  readonly epoch: number;
  readonly directoryId: string;
  readonly rack: string | null;
  readonly state: RegistrationState;
}

export interface MetadataTopic {
  readonly name: string;
  readonly topicId: string;
  /** The properties that were set for this topic. */
  readonly config: ConfigValues;
  /** Partition ids, indexed by partition number. */
  readonly partitions: readonly number[];
}

type DeletedTopic = Pick<MetadataTopic, 'name' | 'topicId'>;

/**
 * A partition's state in the metadata. `epoch` is the leader epoch. While the partition has no leader, `isr` keeps the
 * replicas that were last in sync.
 */
export interface MetadataPartition extends PartitionInfo {
  readonly topicId: string;
  /** Grows by one with every 'partition-change' record. */
  readonly partitionEpoch: number;
  /** Replicas outside the ISR that still have all committed records (KIP-966). */
  readonly eligible: readonly number[];
  /**
   * The replicas that a reassignment in progress adds and removes. `replicas` includes both lists. A replica can be in
   * both lists, if an earlier reassignment was adding it and the current reassignment no longer wants it.
   */
  readonly adding: readonly number[];
  readonly removing: readonly number[];
  /** Bytes per second for the replicas being added. Null means no limit. */
  readonly throttle: number | null;
  readonly missing: number;
  /**
   * Set if the last ISR member returned with a different directory. This is the id of its old directory, which holds
   * the acknowledged records. Until that directory is back, the partition can get a leader only from `eligible`, or
   * through an unclean election.
   */
  readonly lostDirectory: string | null;
}

export interface ImageFields {
  /** The index of the last applied log entry. 0 before the first. */
  readonly offset: number;
  /** The Raft term of the last applied log entry. */
  readonly term: number;
  /** Undefined before the cluster is created. */
  readonly clusterId: string | undefined;
  readonly version: number;
  /** The id for the next new partition. All lower ids have been allocated. */
  readonly nextPartition: number;
  readonly nextBrokerEpoch: number;
  readonly nextProducerId: number;
  readonly brokers: PersistentMap<number, BrokerRegistration>;
  readonly brokerConfigs: PersistentMap<number, ConfigValues>;
  /** Keyed by user name. */
  readonly users: PersistentMap<string, readonly ScramCredential[]>;
  /** Keyed by topic name. */
  readonly topics: PersistentMap<string, MetadataTopic>;
  readonly namesById: PersistentMap<string, string>;
  /** Maps a lowercased topic name to the real name. It is used to reject new names that differ only in case. */
  readonly namesByLowerCase: PersistentMap<string, string>;
  /** The most recently deleted topics, in the order of their deletion. */
  readonly deletedTopics: readonly DeletedTopic[];
  readonly partitions: PersistentMap<number, MetadataPartition>;
  /** Keyed by keyOfAcl(). */
  readonly acls: PersistentMap<string, Acl>;
  /**
   * The ids of the partitions that each broker has a replica of (`held`), and that it leads (`led`). `led` lists
   * leaderless partitions under the broker id -1.
   */
  readonly held: PersistentMap<number, IdSet>;
  readonly led: PersistentMap<number, IdSet>;
}

const NO_CONFIG: ConfigValues = {};

/**
 * The metadata of a cluster at one offset of the log. An image never changes: apply() returns a new one,
 * which shares most of its data with the old one.
 */
export class MetadataImage {
  readonly fields: ImageFields;

  constructor(fields: ImageFields) {
    this.fields = fields;
  }

  get offset(): number {
    return this.fields.offset;
  }

  get term(): number {
    return this.fields.term;
  }

  get clusterId(): string | undefined {
    return this.fields.clusterId;
  }

  get partitionCount(): number {
    return this.fields.partitions.size;
  }

  broker(id: number): BrokerRegistration | undefined {
    return this.fields.brokers.get(id);
  }

  /** Sorted by id. */
  brokers(): BrokerRegistration[] {
    return [...this.fields.brokers.values()].sort((one, other) => one.id - other.id);
  }

  /** The properties that were set for one broker, or for all brokers with ALL_BROKERS. */
  brokerConfig(id: number): ConfigValues {
    return this.fields.brokerConfigs.get(id) ?? NO_CONFIG;
  }

  /** Returns one credential per mechanism. */
  user(name: string): readonly ScramCredential[] {
    return this.fields.users.get(name) ?? [];
  }

  /** Returns the names of all stored users, sorted. */
  userNames(): string[] {
    return [...this.fields.users.keys()].sort();
  }

  topic(name: string): MetadataTopic | undefined {
    return this.fields.topics.get(name);
  }

  /** Sorted by name. */
  topics(): MetadataTopic[] {
    return [...this.fields.topics.values()].sort((one, other) => (one.name < other.name ? -1 : 1));
  }

  partition(id: number): MetadataPartition | undefined {
    return this.fields.partitions.get(id);
  }

  partitionOf(topic: string, partition: number): MetadataPartition | undefined {
    const id = this.fields.topics.get(topic)?.partitions[partition];
    return id === undefined ? undefined : this.fields.partitions.get(id);
  }

  /** Sorted by id, like partitionsOn() and partitionsLedBy(). */
  partitions(): MetadataPartition[] {
    return [...this.fields.partitions.values()].sort((one, other) => one.id - other.id);
  }

  /** Returns the access rules sorted by key, so that the order does not depend on when they were added. */
  acls(): Acl[] {
    const { acls } = this.fields;
    return [...acls.keys()].sort().map((key) => acls.get(key) as Acl);
  }

  /** The partitions with a replica on this broker. */
  partitionsOn(broker: number): MetadataPartition[] {
    return this.#partitionsIn(this.fields.held.get(broker));
  }

  /** Returns the partitions that this broker leads. Pass -1 to get the leaderless partitions. */
  partitionsLedBy(broker: number): MetadataPartition[] {
    return this.#partitionsIn(this.fields.led.get(broker));
  }

  #partitionsIn(ids: IdSet | undefined): MetadataPartition[] {
    return [...(ids ?? IdSet.empty)].map((id) => this.fields.partitions.get(id) as MetadataPartition);
  }
}

export const emptyImage = new MetadataImage({
  offset: 0,
  term: 0,
  clusterId: undefined,
  version: 0,
  nextPartition: 0,
  nextBrokerEpoch: 0,
  nextProducerId: 0,
  brokers: PersistentMap.empty(),
  brokerConfigs: PersistentMap.empty(),
  users: PersistentMap.empty(),
  topics: PersistentMap.empty(),
  namesById: PersistentMap.empty(),
  namesByLowerCase: PersistentMap.empty(),
  deletedTopics: [],
  partitions: PersistentMap.empty(),
  acls: PersistentMap.empty(),
  held: PersistentMap.empty(),
  led: PersistentMap.empty(),
});

/**
 * Returns a snapshot: the records that rebuild this image when applied to an empty image. Brokers are ordered by epoch
 * and partitions by id, because apply() requires both numbers to ascend.
 */
export function recordsOf(image: MetadataImage): MetadataRecord[] {
  const { clusterId, version, brokerConfigs, nextPartition, nextBrokerEpoch, nextProducerId } = image.fields;
  if (clusterId === undefined) return [];
  const records: MetadataRecord[] = [{ type: 'cluster', clusterId, version }];
  const brokers = image.brokers().sort((one, other) => one.epoch - other.epoch);
  for (const { id, epoch, directoryId, rack, state } of brokers) {
    records.push({ type: 'broker', id, epoch, directoryId, rack, state });
  }
  for (const id of [...brokerConfigs.keys()].sort((one, other) => one - other)) {
    records.push({ type: 'broker-config', id, config: image.brokerConfig(id) });
  }
  for (const name of image.userNames()) records.push({ type: 'user', name, credentials: image.user(name) });
  for (const { name, topicId } of image.fields.deletedTopics) {
    records.push({ type: 'topic', name, topicId, config: NO_CONFIG }, { type: 'topic-removed', topicId });
  }
  for (const { name, topicId, config } of image.topics()) {
    records.push({ type: 'topic', name, topicId, config });
  }
  for (const partition of image.partitions()) records.push(recordOf(partition));
  for (const acl of image.acls()) records.push({ type: 'acl', ...acl });
  records.push({ type: 'ids', nextPartition, nextBrokerEpoch, nextProducerId });
  return records;
}

function recordOf(from: MetadataPartition): MetadataRecord {
  const { id, topicId, partition, replicas, isr, leader, epoch, partitionEpoch } = from;
  return {
    type: 'partition',
    id,
    topicId,
    partition,
    replicas,
    isr,
    leader,
    leaderEpoch: epoch,
    partitionEpoch,
    ...(from.eligible.length === 0 ? undefined : { eligible: from.eligible }),
    ...(from.adding.length === 0 ? undefined : { adding: from.adding }),
    ...(from.removing.length === 0 ? undefined : { removing: from.removing }),
    ...(from.throttle === null ? undefined : { throttle: from.throttle }),
    ...(from.missing === 0 ? undefined : { missing: from.missing }),
    ...(from.lostDirectory === null ? undefined : { lostDirectory: from.lostDirectory }),
    ...(from.isNew && { isNew: true }),
  };
}

/** Sorts properties by name, so that equal configurations have equal text. */
export function sortedConfig(config: ConfigValues): ConfigValues {
  return Object.fromEntries(Object.entries(config).sort(([one], [other]) => (one < other ? -1 : 1)));
}

export function registeredBroker(image: MetadataImage, id: number): BrokerRegistration {
  const registration = typeof id === 'number' ? image.broker(id) : undefined;
  if (registration !== undefined) return registration;
  throw new TidemarkError(
    'BROKER_ID_NOT_REGISTERED',
    `There is no broker ${show(id)}. Check the id, or start that broker.`,
  );
}

/** Returns the broker's registration. Throws if the broker is not registered with this epoch. */
export function registrationOf(image: MetadataImage, id: number, epoch: number): BrokerRegistration {
  const registration = registeredBroker(image, id);
  if (registration.epoch === epoch) return registration;
  throw new TidemarkError(
    'STALE_BROKER_EPOCH',
    `The request has epoch ${show(epoch)} of broker ${id}, which is registered with epoch ${registration.epoch}. The broker must register again.`,
  );
}

export function existingTopic(image: MetadataImage, name: string): MetadataTopic {
  // Reject a name that is not a string here, because the error below would advise creating a topic with that name.
  if (typeof name !== 'string') checkTopicName(name);
  const topic = image.topic(name);
  if (topic !== undefined) return topic;
  throw new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `There is no topic ${show(name)}. Check the name, or create it.`,
  );
}

export function existingPartition(image: MetadataImage, topic: string, index: number): MetadataPartition {
  const { partitions } = existingTopic(image, topic);
  const partition = typeof index === 'number' ? image.partitionOf(topic, index) : undefined;
  if (partition !== undefined) return partition;
  throw new TidemarkError(
    'UNKNOWN_TOPIC_OR_PARTITION',
    `Topic '${topic}' has partitions 0 to ${partitions.length - 1}; got ${show(index)}.`,
  );
}
