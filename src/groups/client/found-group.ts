import { TidemarkError } from '../../engine/common/errors.ts';
import { ADMIN_TIMEOUT_DEFAULT_MS as timeoutMs } from '../../engine/common/limits.ts';
import type { CoordinatorClient } from '../../rpc/client/coordinator-client.ts';
import { CONSUMER_PROTOCOL, decodeAssignment } from '../protocol/consumer-protocol.ts';
import { consumerGroupDescribe, describeGroups } from '../protocol/groups.ts';
import type { GroupDescription, GroupState } from './types.ts';

export type FoundGroup = Pick<GroupDescription, 'state' | 'members'>;

/** Asks the coordinator for its group. Resolves to undefined if there is no such group. */
export async function findGroup(client: CoordinatorClient): Promise<FoundGroup | undefined> {
  const { response, error } = await client.send(
    describeGroups,
    { groups: [client.key] },
    { timeoutMs, errorOf: ({ groups }) => groups[0].errorCode },
  );
  if (error !== 'NONE' && error !== 'GROUP_ID_NOT_FOUND')
    throw new TidemarkError(error, `Group '${client.key}' could not be described: ${error}.`);
  const [{ groupState, protocolType, members }] = response.groups;
  // Apache Kafka also answers like this if the group does not exist, or has another protocol.
  if (error !== 'NONE' || groupState === 'Dead') return findNewer(client);
  return {
    state: stateOf(groupState),
    members: members.map(({ memberId, groupInstanceId, clientId, memberAssignment }) => ({
      memberId,
      instanceId: groupInstanceId,
      clientId,
      // Other kinds of groups assign other things than partitions.
      partitions:
        protocolType === CONSUMER_PROTOCOL
          ? decodeAssignment(memberAssignment).assignedPartitions.flatMap(({ topic, partitions }) =>
              partitions.map((partition) => ({ topic, partition })),
            )
          : [],
    })),
  };
}

/** Looks among the groups in the newer protocol (KIP-848), which not all versions of Apache Kafka have. */
async function findNewer(client: CoordinatorClient): Promise<FoundGroup | undefined> {
  const found = await client
    .send(
      consumerGroupDescribe,
      { groupIds: [client.key] },
      { timeoutMs, errorOf: ({ groups }) => groups[0].errorCode },
    )
    .catch((error) => {
      if (error instanceof TidemarkError && error.code === 'UNSUPPORTED') return undefined;
      throw error;
    });
  if (found === undefined || found.error === 'GROUP_ID_NOT_FOUND') return undefined;
  if (found.error !== 'NONE')
    throw new TidemarkError(found.error, `Group '${client.key}' could not be described: ${found.error}.`);
  const [{ groupState, members }] = found.response.groups;
  return {
    state: stateOf(groupState),
    members: members.map(({ memberId, instanceId, clientId, assignment }) => ({
      memberId,
      instanceId: instanceId ?? null,
      clientId,
      partitions: assignment.topicPartitions.flatMap(({ topicName: topic, partitions }) =>
        partitions.map((partition) => ({ topic, partition })),
      ),
    })),
  };
}

/** Maps Kafka's states to ours. Kafka has more of them, which other clients see. */
export function stateOf(kafkaState: string): GroupState {
  switch (kafkaState) {
    case 'Empty':
    case 'Dead':
      return 'empty';
    case 'Stable':
      return 'stable';
    default:
      return 'rebalancing';
  }
}
