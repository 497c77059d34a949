import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import { requireInteger, show, TidemarkError } from '../../common/errors.ts';
import {
  MAX_BROKERS,
  MAX_LOST_EPOCHS,
  MIN_PRODUCER_ID,
  PRODUCER_ID_BLOCK_SIZE,
  PRODUCER_ID_SPACING,
  RESTORE_EPOCH_GAP,
} from '../../common/limits.ts';
import { replicationFactorOf } from '../replication/min-isr.ts';
import type {
  Accepted,
  AllocateProducerIds,
  BrokerIdentity,
  CommandResult,
  DecisionContext,
  FenceBroker,
  RegisterBroker,
  RemoveBroker,
  ShutDownBroker,
  StartCluster,
  UnfenceBroker,
} from './commands.ts';
import { logsCreated } from './decide-topics.ts';
import { changeOf, completeReassignment, Eligibility, type PartitionUpdate } from './election.ts';
import {
  type BrokerRegistration,
  type MetadataImage,
  type MetadataPartition,
  registeredBroker,
  registrationOf,
} from './image.ts';
import {
  type BrokerRecord,
  type BrokerStateRecord,
  MAX_BROKER_ID,
  type MetadataRecord,
  RACK,
  UUID,
} from './records.ts';
import { electAtStart, type LeaderAndIsr, type RecoveredReplica, replicaAhead } from './startup-election.ts';
import { mayElectUnclean, minIsrSettingOf } from './topic-config.ts';

export function registerBroker(
  image: MetadataImage,
  command: RegisterBroker,
  context: DecisionContext,
): Accepted<CommandResult<RegisterBroker>> {
  checkIdentity(command);
  const { broker: id, directoryId, rack } = command;
  const before = image.broker(id);
  if (before !== undefined && before.state !== 'fenced' && context.isAlive(id, before.epoch)) {
    throw new TidemarkError(
      'DUPLICATE_BROKER_REGISTRATION',
      `Broker ${id} is already running. Stop it first, or give the new broker another id.`,
    );
  }
  const owner = image.brokers().find((other) => other.id !== id && other.directoryId === directoryId);
  if (owner !== undefined) throw sharedDirectory(id, owner.id, directoryId);
  if (before === undefined) checkBrokerCount(image.brokers().length + 1);
  const epoch = image.fields.nextBrokerEpoch;
  const registration = { id, epoch, directoryId, rack, state: 'fenced' } as const;
  const eligibility = new Eligibility(image, context, registration);
  const records: (MetadataRecord | undefined)[] = [{ type: 'broker', ...registration }];
  for (const partition of image.partitionsOn(id)) {
    const found = withDirectory(partition, id, before?.directoryId, directoryId);
    const reconciled = eligibility.reconcile({ ...partition, ...found.update });
    const lost = [...found.lost, ...(reconciled.lost ?? [])];
    records.push(eligibility.change(partition, { ...found.update, ...reconciled, lost }));
  }
  return { records: defined(records), result: { epoch } };
}

export function startCluster(
  image: MetadataImage,
  command: StartCluster,
  { defaults }: DecisionContext,
): Accepted<CommandResult<StartCluster>> {
  checkStart(command);
  for (const identity of command.brokers) checkIdentity(identity);
  const starting = [...command.brokers].sort((one, other) => one.broker - other.broker);
  checkIdentities(image, starting);
  const registrations = starting.map(({ broker, directoryId, rack }, n): BrokerRecord => {
    const epoch = image.fields.nextBrokerEpoch + n;
    return { type: 'broker', id: broker, epoch, directoryId, rack, state: 'active' };
  });
  const epochs = new Map(registrations.map(({ id, epoch }) => [id, epoch]));
  const absent = image.brokers().filter(({ id, state }) => !epochs.has(id) && state !== 'fenced');
  const fenced = absent.map((broker) => stateRecord({ ...broker, state: 'fenced' }));
  const records: (MetadataRecord | undefined)[] = [...registrations, ...fenced];
  const leaderless: number[] = [];
  const led: number[] = [];
  for (const partition of image.partitions()) {
    const found = command.found.get(partition.id) ?? [];
    const isAllowed = mayElectUnclean(image, partition, defaults);
    const inSync = updateAtStart(image, partition, starting, found, isAllowed);
    const ahead = replicaAhead(inSync, found);
    const elected = ahead === undefined ? inSync : soleLeader(partition, ahead.broker);
    const { leader } = elected;
    (leader === -1 ? leaderless : led).push(partition.id);
    const minIsr = minIsrSettingOf(image, partition, defaults);
    // If a reassignment is removing the leader's replica, keep that leader for now. It is not known which new replica
    // can lead until all brokers have started.
    const update = completeReassignment(partition, elected, { canLead: () => false, isUp: () => true });
    // `hasLog` can always return true here, because `update.lost` already lists the replicas without a usable log.
    const change = changeOf(partition, update, minIsr, () => true, leader !== -1);
    const leaderEpoch = unusedEpoch(partition, found);
    records.push(
      change?.leader !== undefined && leaderEpoch > partition.epoch + 1 ? { ...change, leaderEpoch } : change,
    );
  }
  // Complete any creation of partitions that a crash interrupted. A partition that has a leader now has a log.
  records.push(...logsCreated(image, led));
  return { records: defined(records), result: { epochs, leaderless } };
}

/**
 * Returns a leader epoch that is higher than every epoch in the partition's logs. A power failure can erase recent
 * elections from the metadata, while the logs keep batches with the epochs of those elections. If a log could not be
 * opened, its epochs are unknown, so the result skips MAX_LOST_EPOCHS epochs.
 */
function unusedEpoch(
  { epoch, leader, replicas }: MetadataPartition,
  found: readonly RecoveredReplica[],
): number {
  // The metadata can only lose an election that replaced a fenced leader, because other elections are synced before
  // they are committed. So if the metadata shows no leader, no election was lost.
  const areAllKnown = leader === -1 || replicas.every((id) => found.some(({ broker }) => broker === id));
  return Math.max(epoch, ...found.map(({ lastEpoch }) => lastEpoch)) + (areAllKnown ? 1 : MAX_LOST_EPOCHS);
}

/**
 * Gives a cluster that was restored from a backup its new id, and raises all leader epochs by a large gap. The gap
 * skips the epochs that the original cluster may have used after the backup, so that Kafka's clients check their
 * offsets (KIP-320). Its size depends on the new id, so two restored clusters are unlikely to share an epoch.
 */
export function restoreCluster(image: MetadataImage, clusterId: string): Accepted<undefined> {
  const gap = RESTORE_EPOCH_GAP + (crc32cByTable(Buffer.from(clusterId)) % RESTORE_EPOCH_GAP);
  const records: MetadataRecord[] = [{ type: 'cluster-restored', clusterId }];
  for (const { id, epoch, partitionEpoch } of image.partitions())
    records.push({
      type: 'partition-change',
      id,
      partitionEpoch: partitionEpoch + 1,
      leaderEpoch: epoch + gap,
    });
  return { records, result: undefined };
}

export function fenceBroker(
  image: MetadataImage,
  { broker, epoch }: FenceBroker,
  context: DecisionContext,
): Accepted<undefined> {
  const before = registrationOf(image, broker, epoch);
  const after = { ...before, state: 'fenced' } as const;
  return {
    records: defined([
      before.state === 'fenced' ? undefined : stateRecord(after),
      ...reconcileAll(image.partitionsOn(broker), new Eligibility(image, context, after)),
    ]),
    result: undefined,
  };
}

export function unfenceBroker(
  image: MetadataImage,
  { broker, epoch }: UnfenceBroker,
  context: DecisionContext,
): Accepted<CommandResult<UnfenceBroker>> {
  const before = registrationOf(image, broker, epoch);
  if (before.state === 'shutting-down') return { records: [], result: { state: before.state } };
  const after = { ...before, state: 'active' } as const;
  const eligibility = new Eligibility(image, context, after);
  const changes = image.partitionsOn(broker).map((partition) => {
    // Call change() even with an empty update. It removes replicas that have lost their log from `eligible`.
    const update = partition.leader === -1 ? eligibility.reconcile(partition) : {};
    return eligibility.change(partition, update);
  });
  return {
    records: defined([before.state === 'active' ? undefined : stateRecord(after), ...changes]),
    result: { state: after.state },
  };
}

export function shutDownBroker(
  image: MetadataImage,
  { broker, epoch }: ShutDownBroker,
  context: DecisionContext,
): Accepted<CommandResult<ShutDownBroker>> {
  const before = registrationOf(image, broker, epoch);
  if (before.state === 'fenced') return { records: [], result: { isDone: true, waitsFor: [] } };
  const after = { ...before, state: 'shutting-down' } as const;
  const eligibility = new Eligibility(image, context, after);
  const partitions = image.partitionsOn(broker);
  const waitsFor: number[] = [];
  for (const partition of partitions) {
    if (eligibility.elect(partition) !== broker) continue;
    if (partition.replicas.some((id) => eligibility.canLead(id, partition))) waitsFor.push(partition.id);
  }
  return {
    records: defined([
      before.state === 'shutting-down' ? undefined : stateRecord(after),
      ...reconcileAll(partitions, eligibility),
    ]),
    result: { isDone: waitsFor.length === 0, waitsFor },
  };
}

export function removeBroker(
  image: MetadataImage,
  { broker }: RemoveBroker,
  context: DecisionContext,
): Accepted<undefined> {
  const { epoch } = registeredBroker(image, broker);
  const { size = 0 } = image.fields.held.get(broker) ?? {};
  if (size > 0) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `Broker ${broker} still has replicas of ${size} partitions. Move them to other brokers, or delete their topics, and then remove it.`,
    );
  }
  const eligibility = new Eligibility(image, context);
  const remaining = image.brokers().length - 1;
  // If a partition waits for more replicas than the remaining brokers can hold, lower its `missing` count. Missing
  // replicas are part of the replication factor, from which min.insync.replicas can be derived.
  const changes = image.partitions().map((partition) => {
    const excess = replicationFactorOf(partition) - remaining;
    return excess > 0 ? eligibility.change(partition, { missing: partition.missing - excess }) : undefined;
  });
  return {
    records: [{ type: 'broker-removed', id: broker, epoch }, ...defined(changes)],
    result: undefined,
  };
}

export function allocateProducerIds(
  image: MetadataImage,
  { broker, epoch }: AllocateProducerIds,
): Accepted<CommandResult<AllocateProducerIds>> {
  registrationOf(image, broker, epoch);
  const { nextProducerId } = image.fields;
  const first = nextProducerId === 0 ? firstProducerId(image.clusterId ?? '') : nextProducerId;
  const block = { first, count: PRODUCER_ID_BLOCK_SIZE };
  return { records: [{ type: 'producer-ids', broker, brokerEpoch: epoch, ...block }], result: block };
}

/**
 * Each cluster starts at a different producer id, far above those of Apache Kafka, which start at 0. When a
 * new cluster replaces another at the same address, clients may keep using their old ids, and these must not
 * collide with new ones.
 */
function firstProducerId(clusterId: string): number {
  return MIN_PRODUCER_ID + crc32cByTable(Buffer.from(clusterId)) * PRODUCER_ID_SPACING;
}

interface DirectoryChange {
  readonly update: Pick<MetadataPartition, 'isr' | 'lostDirectory'>;
  /** Brokers that have lost their records. */
  readonly lost: readonly number[];
}

/**
 * Updates a partition for a broker that registers with the directory `now`, and previously had the directory `before`.
 * If the two differ, the broker has lost its records and leaves the ISR.
 *
 * The exception is the last member of the ISR, whose old directory may hold the only copy of acknowledged records. That
 * broker stays in the ISR, and `lostDirectory` makes the partition wait for the old directory.
 */
function withDirectory(
  { isr, lostDirectory }: MetadataPartition,
  broker: number,
  before: string | undefined,
  now: string,
): DirectoryChange {
  const isReplaced = before !== undefined && before !== now;
  const lost = isReplaced ? [broker] : [];
  if (!isr.includes(broker)) return { update: { isr, lostDirectory }, lost };
  if (lostDirectory !== null)
    return { update: { isr, lostDirectory: lostDirectory === now ? null : lostDirectory }, lost: [] };
  if (!isReplaced) return { update: { isr, lostDirectory }, lost };
  if (isr.length === 1) return { update: { isr, lostDirectory: before }, lost: [] };
  return { update: { isr: isr.filter((id) => id !== broker), lostDirectory }, lost };
}

/** Elects a partition's leader at startup, from the recovered logs. */
function updateAtStart(
  image: MetadataImage,
  partition: MetadataPartition,
  starting: readonly BrokerIdentity[],
  found: readonly RecoveredReplica[],
  isUncleanAllowed: boolean,
): PartitionUpdate & LeaderAndIsr {
  let before = partition;
  const lost: number[] = [];
  for (const { broker, directoryId } of starting) {
    if (!partition.replicas.includes(broker)) continue;
    const change = withDirectory(before, broker, image.broker(broker)?.directoryId, directoryId);
    before = { ...before, ...change.update };
    lost.push(...change.lost);
  }
  const { leader, isr, lostDirectory } = before;
  const eligible = partition.eligible.filter((id) => !lost.includes(id));
  const opened = found.filter(({ broker }) => starting.some((other) => other.broker === broker));
  const members = lostDirectory === null ? opened : opened.filter(({ broker }) => !isr.includes(broker));
  // The starting brokers that have no open log of this partition. A replica among them has to copy the leader's log.
  const closed = starting
    .map(({ broker }) => broker)
    .filter((id) => !opened.some((other) => other.broker === id));
  const fromIsr = electAtStart({ leader, isr }, members);
  if (fromIsr.leader !== -1) {
    const lagging = isr.filter((id) => !fromIsr.isr.includes(id) && !closed.includes(id));
    return { ...fromIsr, lostDirectory, lost: [...lost, ...closed, ...lagging] };
  }
  const other = electAtStart({ leader, isr: eligible }, members);
  const gone = lostDirectory === null ? [...lost, ...closed] : [...lost, ...closed, ...isr];
  const lagging = eligible.filter((id) => !other.isr.includes(id));
  if (other.leader !== -1)
    return { leader: other.leader, isr: [other.leader], lostDirectory: null, lost: [...gone, ...lagging] };
  const unclean = isUncleanAllowed ? electAtStart({ leader, isr: partition.replicas }, opened) : fromIsr;
  if (unclean.leader === -1) return { leader: -1, isr, lostDirectory, lost };
  return soleLeader(partition, unclean.leader);
}

/** Makes this replica the leader and the only ISR member. Other replicas must catch up before they can lead. */
function soleLeader({ replicas }: MetadataPartition, leader: number): PartitionUpdate & LeaderAndIsr {
  return { leader, isr: [leader], lostDirectory: null, lost: replicas };
}

function* reconcileAll(
  partitions: readonly MetadataPartition[],
  eligibility: Eligibility,
): Generator<MetadataRecord | undefined, void> {
  for (const partition of partitions) yield eligibility.change(partition, eligibility.reconcile(partition));
}

function stateRecord({ id, epoch, state }: BrokerRegistration): BrokerStateRecord {
  return { type: 'broker-state', id, epoch, state };
}

function defined(records: readonly (MetadataRecord | undefined)[]): MetadataRecord[] {
  return records.filter((record) => record !== undefined);
}

function checkStart({ brokers, found }: { readonly brokers: unknown; readonly found: unknown }): void {
  if (Array.isArray(brokers) && found instanceof Map) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `A start needs a list of brokers and a map of the replicas that were found; got ${show(brokers)} and ${show(found)}.`,
  );
}

function checkIdentities(image: MetadataImage, starting: readonly BrokerIdentity[]): void {
  const byDirectory = new Map<string, number>();
  const ids = new Set(starting.map(({ broker }) => broker));
  if (ids.size === 0) throw new TidemarkError('INVALID_ARGUMENT', 'A cluster needs at least one broker.');
  if (ids.size !== starting.length) {
    throw new TidemarkError(
      'DUPLICATE_BROKER_REGISTRATION',
      'Two brokers have the same id. Every broker needs its own.',
    );
  }
  const absent = image.brokers().filter(({ id }) => !ids.has(id));
  for (const { id, directoryId } of absent) byDirectory.set(directoryId, id);
  for (const { broker, directoryId } of starting) {
    const owner = byDirectory.get(directoryId);
    if (owner !== undefined) throw sharedDirectory(broker, owner, directoryId);
    byDirectory.set(directoryId, broker);
  }
  checkBrokerCount(ids.size + absent.length);
}

function checkIdentity(identity: BrokerIdentity | null | undefined): void {
  const { broker, directoryId, rack = null } = identity ?? {};
  requireInteger('the id of a broker', broker, 1, MAX_BROKER_ID);
  if (typeof directoryId !== 'string' || !UUID.test(directoryId)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `The directory id of broker ${broker} must be a uuid of 22 characters; got ${show(directoryId)}.`,
    );
  }
  if (rack !== null && (typeof rack !== 'string' || !RACK.test(rack))) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `The rack of broker ${broker} must be a string of 1 to 255 characters, or null; got ${show(rack)}.`,
    );
  }
}

function checkBrokerCount(count: number): void {
  if (count <= MAX_BROKERS) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `A cluster has at most ${MAX_BROKERS} brokers. Remove one that is no longer used.`,
  );
}

function sharedDirectory(broker: number, owner: number, directoryId: string): TidemarkError {
  return new TidemarkError(
    'DUPLICATE_BROKER_REGISTRATION',
    `Broker ${broker} has directory ${directoryId}, which belongs to broker ${owner}. Brokers cannot share a directory, or use copies of the same one.`,
  );
}
