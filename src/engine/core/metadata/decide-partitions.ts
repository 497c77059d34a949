import { requireInteger, show, TidemarkError } from '../../common/errors.ts';
import { apply } from './apply.ts';
import type {
  Accepted,
  AlterIsr,
  BalanceLeaders,
  CommandResult,
  DecisionContext,
  ElectLeader,
} from './commands.ts';
import { Eligibility } from './election.ts';
import { existingPartition, type MetadataImage, type MetadataPartition, registrationOf } from './image.ts';
import type { MetadataRecord } from './records.ts';

export function alterIsr(
  image: MetadataImage,
  command: AlterIsr,
  context: DecisionContext,
): Accepted<CommandResult<AlterIsr>> {
  registrationOf(image, command.broker, command.epoch);
  const partition = typeof command.partition === 'number' ? image.partition(command.partition) : undefined;
  if (partition === undefined) {
    throw new TidemarkError(
      'UNKNOWN_TOPIC_OR_PARTITION',
      `There is no partition with id ${show(command.partition)}. Its topic may have been deleted.`,
    );
  }
  checkEpochs(partition, command);
  checkMembers(partition, command);
  for (const { broker, epoch } of command.isr) {
    if (broker !== partition.leader) checkEligible(image, partition, broker, epoch, context);
  }
  const isr = partition.replicas.filter((id) => command.isr.some(({ broker }) => broker === id));
  const record = new Eligibility(image, context).change(partition, { isr });
  if (record === undefined) return { records: [], result: partition };
  const changed = apply(image, [record], image.offset, image.term).partition(partition.id);
  return { records: [record], result: changed as MetadataPartition };
}

/** Throws unless the proposal is based on the partition's current epochs, and comes from its leader. */
function checkEpochs(partition: MetadataPartition, command: AlterIsr): void {
  const { broker } = command;
  const leaderEpoch = requireInteger('a leader epoch', command.leaderEpoch, 0);
  const partitionEpoch = requireInteger('a partition epoch', command.partitionEpoch, 0);
  const label = `partition ${partition.partition} of '${partition.topic}'`;
  if (leaderEpoch > partition.epoch || partitionEpoch > partition.partitionEpoch) {
    throw new TidemarkError(
      'NOT_CONTROLLER',
      `Broker ${broker} knows a later epoch of ${label} than this controller. Send the request to the current controller.`,
    );
  }
  if (leaderEpoch !== partition.epoch) {
    throw new TidemarkError(
      'FENCED_LEADER_EPOCH',
      `Broker ${broker} led ${label} in epoch ${show(leaderEpoch)}, but the epoch is now ${partition.epoch}. Wait for the newer metadata.`,
    );
  }
  if (partition.leader !== broker) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `Broker ${broker} does not lead ${label}. Only the leader, broker ${partition.leader}, can change the ISR.`,
    );
  }
  if (partitionEpoch !== partition.partitionEpoch) {
    throw new TidemarkError(
      'INVALID_UPDATE_VERSION',
      `Broker ${broker} has proposed an ISR for partition epoch ${show(partitionEpoch)} of ${label}, but the epoch is now ${partition.partitionEpoch}. Propose again with the newer metadata.`,
    );
  }
}

function checkMembers({ partition, topic, replicas, leader }: MetadataPartition, { isr }: AlterIsr): void {
  const ids = Array.isArray(isr) ? [...isr].map((member) => member?.broker) : [];
  const isValid =
    new Set(ids).size === ids.length && ids.includes(leader) && ids.every((id) => replicas.includes(id));
  if (isValid) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `The ISR of partition ${partition} of '${topic}' must contain its leader ${leader}, and only its replicas ${replicas.join(', ')}, each once; got ${ids.map(show).join(', ')}.`,
  );
}

function checkEligible(
  image: MetadataImage,
  { partition, topic }: MetadataPartition,
  id: number,
  epoch: number,
  context: DecisionContext,
): void {
  const isCurrent = image.broker(id)?.epoch === epoch;
  if (isCurrent && new Eligibility(image, context).isActive(id)) return;
  const reason = isCurrent
    ? 'it is fenced, shutting down or dead'
    : 'it has restarted since the leader heard from it';
  throw new TidemarkError(
    'INELIGIBLE_REPLICA',
    `Broker ${id} cannot be in sync with partition ${partition} of '${topic}': ${reason}.`,
  );
}

export function electLeader(
  image: MetadataImage,
  { topic, partition: index, election = 'preferred' }: ElectLeader,
  context: DecisionContext,
): Accepted<CommandResult<ElectLeader>> {
  const partition = existingPartition(image, topic, index);
  const eligibility = new Eligibility(image, context);
  if (election === 'unclean') return electUncleanly(partition, eligibility);
  if (election !== 'preferred') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `An election is 'preferred' or 'unclean'; got ${show(election)}.`,
    );
  }
  const { leader, replicas } = partition;
  const label = `partition ${index} of '${topic}'`;
  const [newLeader] = replicas;
  if (leader === newLeader)
    throw new TidemarkError('ELECTION_NOT_NEEDED', `Broker ${leader} already leads ${label}.`);
  const record = electionOf(newLeader, partition, eligibility);
  if (record === undefined) throw noCandidateError(partition, election);
  return { records: [record], result: { leader: newLeader } };
}

/** The error for an election without a candidate. */
export function noCandidateError(
  { topic, partition, replicas }: MetadataPartition,
  election: 'preferred' | 'unclean',
): TidemarkError {
  const label = `partition ${partition} of '${topic}'`;
  return election === 'preferred'
    ? new TidemarkError(
        'PREFERRED_LEADER_NOT_AVAILABLE',
        `Broker ${replicas[0]} cannot lead ${label}, because it is not running or not in sync; try again when it is.`,
      )
    : new TidemarkError(
        'ELIGIBLE_LEADERS_NOT_AVAILABLE',
        `None of the brokers ${replicas.join(', ')} that have ${label} is running with its log; start one, and try again.`,
      );
}

function electUncleanly(
  partition: MetadataPartition,
  eligibility: Eligibility,
): Accepted<CommandResult<ElectLeader>> {
  const { leader: before, topic, partition: index } = partition;
  const label = `partition ${index} of '${topic}'`;
  if (before !== -1) {
    throw new TidemarkError(
      'ELECTION_NOT_NEEDED',
      `Broker ${before} already leads ${label}. An unclean election is only for partitions without a leader.`,
    );
  }
  // There is no need to try a clean election first: a replica that could win it would already be the leader.
  const update = eligibility.electUnclean(partition);
  const record = update && eligibility.change(partition, update);
  if (update?.leader === undefined || record === undefined) throw noCandidateError(partition, 'unclean');
  return { records: [record], result: { leader: record.leader ?? update.leader } };
}

export function balanceLeaders(
  image: MetadataImage,
  _: BalanceLeaders,
  context: DecisionContext,
): Accepted<CommandResult<BalanceLeaders>> {
  const eligibility = new Eligibility(image, context);
  const records: MetadataRecord[] = [];
  const moved: number[] = [];
  for (const partition of image.partitions()) {
    if (partition.leader === partition.replicas[0]) continue;
    const record = electionOf(partition.replicas[0], partition, eligibility);
    if (record === undefined) continue;
    records.push(record);
    moved.push(partition.id);
  }
  return { records, result: { moved } };
}

/** Returns the record that makes `newLeader` the leader, or undefined if that replica is not in sync or cannot lead. */
function electionOf(
  newLeader: number,
  partition: MetadataPartition,
  eligibility: Eligibility,
): MetadataRecord | undefined {
  const canLead = partition.isr.includes(newLeader) && eligibility.canLead(newLeader, partition);
  return canLead ? eligibility.change(partition, eligibility.withLeader(newLeader, partition)) : undefined;
}
