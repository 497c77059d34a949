import { MAX_DELETED_TOPICS } from '../../common/limits.ts';
import { type Acl, keyOfAcl } from '../access/acl.ts';
import {
  type BrokerRegistration,
  type ImageFields,
  MetadataImage,
  type MetadataPartition,
  type MetadataTopic,
  sortedConfig,
} from './image.ts';
import { IdSet, type Owner, type PersistentMap } from './persistent-map.ts';
import type {
  AclRecord,
  BrokerConfigRecord,
  BrokerRecord,
  ClusterRecord,
  IdsRecord,
  MetadataRecord,
  PartitionChangeRecord,
  PartitionRecord,
  ProducerIdsRecord,
  TopicRecord,
  UserRecord,
} from './records.ts';
import { ALL_BROKERS } from './records.ts';

const NONE: readonly number[] = [];

/**
 * Applies the records of one log entry to an image, and returns the new image. Throws if a record is inconsistent with
 * the image. Such a record was derived from a different image, so no later record can be trusted either.
 */
export function apply(
  image: MetadataImage,
  records: readonly MetadataRecord[],
  offset: number,
  term: number,
): MetadataImage {
  if (offset < image.offset) invalidRecord(`offset ${offset} comes after offset ${image.offset}`);
  if (term < image.term) invalidRecord(`term ${term} comes after term ${image.term}`);
  const draft = new ImageDraft(image.fields);
  for (const record of records) draft.apply(record);
  return draft.build(offset, term);
}

function invalidRecord(what: string): never {
  throw new Error(`metadata: a record does not fit the image, because this does not hold: ${what}`);
}

type IndexName = 'held' | 'led';

/** A mutable copy of an image, to which the records of one entry are applied. */
class ImageDraft {
  readonly fields: { -readonly [name in keyof ImageFields]: ImageFields[name] };
  readonly #owner: Owner = {};
  /**
   * Partition lists created by this draft. They grow in place, so that a large topic is not copied for each
   * partition.
   */
  readonly #ownLists = new Set<readonly number[]>();
  /** Changes to the two per-broker indexes, which build() merges. */
  readonly #changed = { held: new Map<number, IdSet>(), led: new Map<number, IdSet>() };

  constructor(fields: ImageFields) {
    this.fields = { ...fields };
  }

  apply(record: MetadataRecord): void {
    if (record.type !== 'cluster' && this.fields.clusterId === undefined)
      invalidRecord(`${record.type} comes after the cluster`);
    switch (record.type) {
      case 'cluster':
        this.#createCluster(record);
        break;
      case 'cluster-restored':
        this.fields.clusterId = record.clusterId;
        this.fields.nextProducerId = 0;
        break;
      case 'broker':
        this.#register(record);
        break;
      case 'broker-state':
        this.#setBroker({ ...this.#broker(record), state: record.state });
        break;
      case 'broker-removed':
        this.#removeBroker(this.#broker(record));
        break;
      case 'broker-config':
        this.#setBrokerConfig(record);
        break;
      case 'user':
        this.#setUser(record);
        break;
      case 'topic':
        this.#addTopic(record);
        break;
      case 'topic-config':
        this.#setTopic({ ...this.#topic(record.topicId), config: sortedConfig(record.config) });
        break;
      case 'topic-removed':
        this.#removeTopic(this.#topic(record.topicId));
        break;
      case 'partition':
        this.#addPartition(record);
        break;
      case 'partition-change':
        this.#changePartition(record);
        break;
      case 'partitions-removed':
        this.#removePartitions(this.#topic(record.topicId), record.count);
        break;
      case 'logs-created':
        for (const id of record.partitions) this.#markCreated(this.#partition(id));
        break;
      case 'producer-ids':
        this.#allocateProducerIds(record);
        break;
      case 'acl':
        this.#addAcl(record);
        break;
      case 'acl-removed':
        this.#removeAcl(record);
        break;
      case 'ids':
        this.#setCounters(record);
        break;
    }
  }

  build(offset: number, term: number): MetadataImage {
    const held = this.#merge('held');
    const led = this.#merge('led');
    return new MetadataImage({ ...this.fields, held, led, offset, term });
  }

  #merge(name: IndexName): PersistentMap<number, IdSet> {
    let merged = this.fields[name];
    for (const [broker, ids] of this.#changed[name]) {
      merged = ids.size === 0 ? merged.delete(broker, this.#owner) : merged.set(broker, ids, this.#owner);
    }
    return merged;
  }

  #createCluster({ clusterId, version }: ClusterRecord): void {
    if (this.fields.clusterId !== undefined) invalidRecord(`cluster ${clusterId} is the first`);
    this.fields.clusterId = clusterId;
    this.fields.version = version;
  }

  #register({ id, epoch, directoryId, rack, state }: BrokerRecord): void {
    if (epoch < this.fields.nextBrokerEpoch) invalidRecord(`epoch ${epoch} of broker ${id} is a new one`);
    this.fields.nextBrokerEpoch = epoch + 1;
    this.#setBroker({ id, epoch, directoryId, rack, state });
  }

  #setBroker(broker: BrokerRegistration): void {
    this.fields.brokers = this.fields.brokers.set(broker.id, broker, this.#owner);
  }

  #broker({ id, epoch }: { readonly id: number; readonly epoch: number }): BrokerRegistration {
    const broker = this.fields.brokers.get(id);
    return broker?.epoch === epoch ? broker : invalidRecord(`broker ${id} is registered with epoch ${epoch}`);
  }

  #removeBroker({ id }: BrokerRegistration): void {
    if (this.#idsOf('held', id).size > 0) invalidRecord(`broker ${id} has no replicas`);
    this.fields.brokers = this.fields.brokers.delete(id, this.#owner);
    this.fields.brokerConfigs = this.fields.brokerConfigs.delete(id, this.#owner);
  }

  #setBrokerConfig({ id, config }: BrokerConfigRecord): void {
    if (id !== ALL_BROKERS && !this.fields.brokers.has(id)) invalidRecord(`broker ${id} is registered`);
    const { brokerConfigs } = this.fields;
    this.fields.brokerConfigs =
      Object.keys(config).length === 0
        ? brokerConfigs.delete(id, this.#owner)
        : brokerConfigs.set(id, sortedConfig(config), this.#owner);
  }

  #setUser({ name, credentials }: UserRecord): void {
    const { users } = this.fields;
    this.fields.users =
      credentials.length === 0 ? users.delete(name, this.#owner) : users.set(name, credentials, this.#owner);
  }

  #addTopic({ name, topicId, config }: TopicRecord): void {
    const lowerCase = name.toLowerCase();
    if (this.fields.namesByLowerCase.has(lowerCase)) invalidRecord(`topic '${name}' is new`);
    if (this.fields.namesById.has(topicId)) invalidRecord(`topic id ${topicId} is new`);
    this.fields.namesById = this.fields.namesById.set(topicId, name, this.#owner);
    this.fields.namesByLowerCase = this.fields.namesByLowerCase.set(lowerCase, name, this.#owner);
    this.#setTopic({ name, topicId, config: sortedConfig(config), partitions: NONE });
  }

  #setTopic(topic: MetadataTopic): void {
    this.fields.topics = this.fields.topics.set(topic.name, topic, this.#owner);
  }

  #topic(topicId: string): MetadataTopic {
    const name = this.fields.namesById.get(topicId);
    const topic = name === undefined ? undefined : this.fields.topics.get(name);
    return topic ?? invalidRecord(`there is a topic ${topicId}`);
  }

  #removeTopic(topic: MetadataTopic): void {
    this.#removePartitions(topic, 0);
    this.fields.topics = this.fields.topics.delete(topic.name, this.#owner);
    this.fields.namesById = this.fields.namesById.delete(topic.topicId, this.#owner);
    this.fields.namesByLowerCase = this.fields.namesByLowerCase.delete(topic.name.toLowerCase(), this.#owner);
    const deleted = { name: topic.name, topicId: topic.topicId };
    this.fields.deletedTopics = [...this.fields.deletedTopics, deleted].slice(-MAX_DELETED_TOPICS);
  }

  /** Removes all partitions but the first `count`. */
  #removePartitions(topic: MetadataTopic, count: number): void {
    for (const id of topic.partitions.slice(count)) {
      const { replicas, leader } = this.#partition(id);
      for (const broker of replicas) this.#removeFromIndex('held', broker, id);
      this.#removeFromIndex('led', leader, id);
      this.fields.partitions = this.fields.partitions.delete(id, this.#owner);
    }
    this.#setTopic({ ...topic, partitions: topic.partitions.slice(0, count) });
  }

  #addPartition(record: PartitionRecord): void {
    const { id, topicId, partition } = record;
    const topic = this.#topic(topicId);
    const number = topic.partitions.length;
    if (id < this.fields.nextPartition) invalidRecord(`partition id ${id} is a new one`);
    if (partition !== number) invalidRecord(`${partition} is the next partition of '${topic.name}'`);
    this.fields.nextPartition = id + 1;
    if (this.#ownLists.has(topic.partitions)) {
      (topic.partitions as number[]).push(id);
    } else {
      const partitions = [...topic.partitions, id];
      this.#ownLists.add(partitions);
      this.#setTopic({ ...topic, partitions });
    }
    const created: MetadataPartition = {
      id,
      topic: topic.name,
      topicId: topic.topicId,
      partition,
      replicas: record.replicas,
      isr: record.isr,
      leader: record.leader,
      epoch: record.leaderEpoch,
      partitionEpoch: record.partitionEpoch,
      eligible: record.eligible ?? NONE,
      adding: record.adding ?? NONE,
      removing: record.removing ?? NONE,
      throttle: record.throttle ?? null,
      missing: record.missing ?? 0,
      lostDirectory: record.lostDirectory ?? null,
      ...(record.isNew && { isNew: true }),
    };
    this.#setPartition(created, undefined);
  }

  #changePartition(record: PartitionChangeRecord): void {
    const { id, partitionEpoch, lostDirectory, throttle } = record;
    const before = this.#partition(id);
    if (partitionEpoch !== before.partitionEpoch + 1)
      invalidRecord(`partition ${id} goes from epoch ${before.partitionEpoch} to ${partitionEpoch}`);
    const { leaderEpoch = before.epoch + (record.leader === undefined ? 0 : 1) } = record;
    if (leaderEpoch < before.epoch) invalidRecord(`partition ${id} had leader epoch ${before.epoch}`);
    // If a new partition found no leader at startup, it still has `isNew` set. Clear the flag once the partition gets a
    // leader, because a broker can lead only after it has created the log.
    const regainsLeader = before.leader === -1 && (record.leader ?? -1) !== -1;
    const after: MetadataPartition = {
      id,
      topic: before.topic,
      topicId: before.topicId,
      partition: before.partition,
      replicas: record.replicas ?? before.replicas,
      isr: record.isr ?? before.isr,
      leader: record.leader ?? before.leader,
      epoch: leaderEpoch,
      partitionEpoch,
      eligible: record.eligible ?? before.eligible,
      adding: record.adding ?? before.adding,
      removing: record.removing ?? before.removing,
      throttle: throttle === undefined ? before.throttle : throttle,
      missing: record.missing ?? before.missing,
      lostDirectory: lostDirectory === undefined ? before.lostDirectory : lostDirectory,
      ...(before.isNew && !regainsLeader && { isNew: true }),
    };
    this.#setPartition(after, before);
  }

  #markCreated({ isNew: _, ...partition }: MetadataPartition): void {
    this.fields.partitions = this.fields.partitions.set(partition.id, partition, this.#owner);
  }

  #partition(id: number): MetadataPartition {
    return this.fields.partitions.get(id) ?? invalidRecord(`there is a partition ${id}`);
  }

  #setPartition(partition: MetadataPartition, before: MetadataPartition | undefined): void {
    this.#check(partition);
    const { id, replicas, leader } = partition;
    if (replicas !== before?.replicas) {
      for (const broker of before?.replicas ?? NONE) this.#removeFromIndex('held', broker, id);
      for (const broker of replicas) this.#addToIndex('held', broker, id);
    }
    if (leader !== before?.leader) {
      if (before !== undefined) this.#removeFromIndex('led', before.leader, id);
      this.#addToIndex('led', leader, id);
    }
    this.fields.partitions = this.fields.partitions.set(id, partition, this.#owner);
  }

  #check(partition: MetadataPartition): void {
    const { id, isr, replicas, leader, eligible, adding, removing, lostDirectory } = partition;
    if (isr.length === 0) invalidRecord(`partition ${id} has a replica in sync`);
    if (eligible.length + adding.length + removing.length > 0) {
      for (const broker of [...eligible, ...adding, ...removing])
        if (!replicas.includes(broker)) invalidRecord(`broker ${broker} is a replica of partition ${id}`);
      if (eligible.some((broker) => isr.includes(broker)))
        invalidRecord(`no replica in sync with partition ${id} is eligible`);
    }
    for (const broker of isr) {
      if (!replicas.includes(broker)) invalidRecord(`the ISR of partition ${id} consists of its replicas`);
    }
    for (const broker of replicas) {
      if (!this.fields.brokers.has(broker))
        invalidRecord(`broker ${broker}, which gets a replica, is registered`);
    }
    if (leader === -1) return;
    if (!isr.includes(leader)) invalidRecord(`the leader of partition ${id} is in its ISR`);
    if (lostDirectory !== null) invalidRecord(`partition ${id} with a leader is not lost`);
  }

  #idsOf(name: IndexName, broker: number): IdSet {
    return this.#changed[name].get(broker) ?? this.fields[name].get(broker) ?? IdSet.empty;
  }

  #addToIndex(name: IndexName, broker: number, id: number): void {
    this.#changed[name].set(broker, this.#idsOf(name, broker).add(id, this.#owner));
  }

  #removeFromIndex(name: IndexName, broker: number, id: number): void {
    this.#changed[name].set(broker, this.#idsOf(name, broker).delete(id, this.#owner));
  }

  #addAcl({ type: _, ...acl }: AclRecord): void {
    this.fields.acls = this.fields.acls.set(keyOfAcl(acl), acl, this.#owner);
  }

  #removeAcl(acl: Acl): void {
    const key = keyOfAcl(acl);
    if (!this.fields.acls.has(key)) invalidRecord(`there is an access rule ${key}`);
    this.fields.acls = this.fields.acls.delete(key, this.#owner);
  }

  #allocateProducerIds({ first, count }: ProducerIdsRecord): void {
    if (first < this.fields.nextProducerId) invalidRecord(`no producer id from ${first} is taken`);
    this.fields.nextProducerId = first + count;
  }

  #setCounters({ nextPartition, nextBrokerEpoch, nextProducerId }: IdsRecord): void {
    const { fields } = this;
    if (nextPartition < fields.nextPartition) invalidRecord(`no partition id from ${nextPartition} is taken`);
    if (nextBrokerEpoch < fields.nextBrokerEpoch)
      invalidRecord(`no broker epoch from ${nextBrokerEpoch} is taken`);
    if (nextProducerId < fields.nextProducerId)
      invalidRecord(`no producer id from ${nextProducerId} is taken`);
    Object.assign(fields, { nextPartition, nextBrokerEpoch, nextProducerId });
  }
}
