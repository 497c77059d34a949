// What holds in a cluster that has settled: everything runs, nothing is pending, and all parts agree with the metadata.
import { isDeepStrictEqual } from 'node:util';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { isReassigning } from '../../../src/engine/core/metadata/decide-reassignment.ts';
import type { MetadataPartition } from '../../../src/engine/core/metadata/image.ts';
import { votersFor } from '../../../src/engine/core/metadata/voter-set.ts';
import { healthOf } from '../../../src/monitor/health.ts';
import { DISPOSABLE_TOPICS } from '../cluster/admin-calls.ts';
import { describePartition, describeReplica } from '../cluster/describe.ts';
import type { Host } from '../cluster/host.ts';

/** Describes the first thing that has not settled. `controllers` is the cluster's option of that name. */
export function findUnsettled(host: Host, coordinator: Coordinator, controllers: number): string | undefined {
  return (
    checkBrokers(host, coordinator) ??
    checkQuorum(coordinator, controllers) ??
    checkTopics(host, coordinator) ??
    Object.values(healthOf(coordinator, true))
      .flatMap(({ problems }) => problems)
      // An unclean election drops records.
      .find((problem) => !DISPOSABLE_TOPICS.some((topic) => problem.includes(`corrupt/${topic}-`)))
  );
}

function checkBrokers(host: Host, { brokers, image }: Coordinator): string | undefined {
  for (const { handle } of brokers.all) {
    const { id, state, error } = handle;
    if (state !== 'running') return `broker ${id} is ${state}: ${error}`;
    if (image.broker(id)?.state !== 'active') return `broker ${id} runs, but is ${image.broker(id)?.state}`;
    for (const replica of host.threads.get(id)?.broker?.heldReplicas ?? [])
      if (image.partition(replica.id)?.replicas.includes(id) !== true)
        return `broker ${id} still holds partition ${replica.id} of '${replica.info.topic}'`;
  }
  const unknown = image.brokers().find(({ id }) => brokers.find(id) === undefined);
  return unknown && `broker ${unknown.id} is registered, but has no thread`;
}

function checkQuorum(coordinator: Coordinator, controllers: number): string | undefined {
  const { brokers, quorum, metadataLogEnds, absentVoters } = coordinator;
  const { leaderId, voters, offset } = quorum;
  if (leaderId === undefined) return 'the quorum has no leader';
  if (voters.length !== votersFor(brokers.ids.length, controllers) || voters.some((id) => !brokers.find(id)))
    return `the voters are ${voters.join(' ')}, and the brokers ${brokers.ids.join(' ')}`;
  if (absentVoters.length > 0) return `voter ${absentVoters[0]} does not run`;
  const late = voters.find((id) => metadataLogEnds.get(id) !== offset);
  if (late !== undefined) return `voter ${late} is at ${metadataLogEnds.get(late)}, not at ${offset}`;
  return coordinator.metadataWaitMs > 0 ? 'a change of the metadata is pending' : undefined;
}

function checkTopics(host: Host, coordinator: Coordinator): string | undefined {
  for (const [name, { config }] of coordinator.topics)
    if (!isDeepStrictEqual(config, coordinator.knownTopic(name)?.config))
      return `clients see a deleted topic '${name}', or another configuration`;
  for (const partition of coordinator.image.partitions()) {
    const found = checkPartition(host, coordinator, partition);
    if (found !== undefined) return `${found}: '${partition.topic}', ${describe(host, partition)}`;
  }
  return undefined;
}

function checkPartition(
  host: Host,
  { topics }: Coordinator,
  partition: MetadataPartition,
): string | undefined {
  const { id, leader, epoch, isr, replicas, missing } = partition;
  const isCurrent = (info: PartitionInfo | undefined): boolean =>
    info?.id === id && info.leader === leader && info.epoch === epoch && `${info.isr}` === `${isr}`;
  const visible = topics.get(partition.topic);
  if (leader === -1) return 'no leader';
  if (isReassigning(partition)) return 'a reassignment goes on';
  if (isr.length < replicas.length) return 'a replica is out of sync';
  if (missing > 0) return 'a replica was never added';
  if (!isCurrent(visible?.partitions[partition.partition])) return 'clients see another state';
  const hwm = host.threads.get(leader)?.broker?.replicas[id]?.hwm;
  for (const member of replicas) {
    const replica = host.threads.get(member)?.broker?.replicas[id];
    if (replica === undefined || !isCurrent(replica.info)) return `broker ${member} sees another state`;
    if (replica.log.leo !== hwm) return `the log of broker ${member} does not end at the HWM`;
    if (!isDeepStrictEqual(replica.config, visible?.config))
      return `broker ${member} has another configuration`;
  }
  return undefined;
}

function describe({ threads }: Host, partition: MetadataPartition): string {
  const replicas = [...threads.values()].flatMap(({ id, incarnation, broker }) => {
    const replica = broker?.replicas[partition.id];
    return broker && replica ? describeReplica({ id, incarnation, broker }, replica) : [];
  });
  return `${describePartition(partition)} (${replicas.join('; ')})`;
}
