import type { SteadyClock } from '../../engine/common/wall-time.ts';
import type { MessageOf, VersionedSchema } from '../../rpc/protocol/schema/message.ts';
import { Reader, unlessMalformed } from '../../rpc/protocol/schema/reader.ts';
import type {
  ConsumerRecord,
  HeldPartitions,
  MemberPhase,
  MemberProfile,
  MemberProgress,
  PartName,
  PartValue,
} from '../core/consumer/records.ts';
import type { ShardRecord } from '../core/group-shard.ts';
import { metadataOf } from '../core/membership.ts';
import {
  consumerGroupKey,
  consumerGroupValue,
  consumerMemberKey,
  consumerMemberValue,
  decodeGroupRecordKey,
  groupKey,
  groupValue,
  memberStateKey,
  memberStateValue,
  offsetKey,
  offsetValue,
  targetEpochKey,
  targetEpochValue,
  targetKey,
  targetValue,
} from '../protocol/group-records.ts';

/** Encodes a record of a group as Kafka stores it in __consumer_offsets. */
export function encodeShardRecord(
  record: ShardRecord,
  clock: SteadyClock,
): { key: Buffer; value: Buffer | null } {
  if (record.kind === 'offset') {
    const { value } = record;
    if (value === null) return { key: offsetKey.encode(record), value };
    const { committedAtMs, ...rest } = value;
    const commitTimestamp = clock.toWall(committedAtMs);
    return { key: offsetKey.encode(record), value: offsetValue.encode({ commitTimestamp, ...rest }) };
  }
  if (record.kind === 'consumer') return encodeConsumerRecord(record, clock);
  const key = groupKey.encode(record);
  const { value } = record;
  if (value === null) return { key, value };
  const members = value.members.map((member) => ({
    memberId: member.id,
    groupInstanceId: member.instanceId,
    clientId: member.clientId,
    clientHost: member.clientHost,
    rebalanceTimeout: member.rebalanceTimeoutMs,
    sessionTimeout: member.sessionTimeoutMs,
    subscription: metadataOf(member, value.protocol),
    assignment: member.assignment,
  }));
  const { generation, protocol, leader, sinceMs } = value;
  const currentStateTimestamp = clock.toWall(sinceMs);
  const protocolType = value.protocolType ?? '';
  const group = { protocolType, generation, protocol, leader, currentStateTimestamp, members };
  return { key, value: groupValue.encode(group) };
}

/**
 * Decodes a record of __consumer_offsets. Returns undefined for an unknown or malformed record, so that such a record
 * does not prevent the groups from loading.
 */
export function decodeShardRecord(
  key: Uint8Array,
  value: Uint8Array | null,
  clock: SteadyClock,
): ShardRecord | undefined {
  return unlessMalformed(() => decode(key, value, clock));
}

function decode(key: Uint8Array, value: Uint8Array | null, clock: SteadyClock): ShardRecord | undefined {
  const decoded = decodeGroupRecordKey(key);
  if (decoded === undefined) return decodeConsumerRecord(key, value, clock);
  if (decoded.kind === 'offset') {
    if (value === null) return { ...decoded, value };
    const { offset, leaderEpoch, metadata, commitTimestamp } = offsetValue.decode(value);
    const committedAtMs = clock.fromWall(commitTimestamp);
    return { ...decoded, value: { offset, leaderEpoch, metadata, committedAtMs } };
  }
  if (value === null) return { ...decoded, value };
  const { protocolType, generation, protocol, leader, currentStateTimestamp, members } =
    groupValue.decode(value);
  return {
    ...decoded,
    value: {
      generation,
      protocolType: protocolType === '' ? null : protocolType,
      protocol,
      leader,
      sinceMs: clock.fromWall(currentStateTimestamp),
      members: members.map((member) => ({
        id: member.memberId,
        instanceId: member.groupInstanceId,
        clientId: member.clientId,
        clientHost: member.clientHost,
        rebalanceTimeoutMs: member.rebalanceTimeout,
        sessionTimeoutMs: member.sessionTimeout,
        protocols: [{ name: protocol ?? '', metadata: copyOf(member.subscription) }],
        assignment: copyOf(member.assignment),
        sessionEndsMs: Number.POSITIVE_INFINITY,
        joining: undefined,
        syncing: undefined,
      })),
    },
  };
}

/** Decoded bytes are a view of a buffer that many other records share, so members keep a copy. */
function copyOf(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes);
}

interface PartCodec<Value> {
  readonly key: typeof consumerGroupKey | typeof consumerMemberKey;
  encode(value: Value, clock: SteadyClock): Buffer;
  decode(bytes: Uint8Array, clock: SteadyClock): Value;
}

const codecs: { readonly [Part in PartName]: PartCodec<PartValue<Part>> } = {
  group: {
    key: consumerGroupKey,
    encode: ({ epoch, topicsHash: metadataHash }) => consumerGroupValue.encode({ epoch, metadataHash }),
    decode(bytes) {
      const { epoch, metadataHash: topicsHash } = consumerGroupValue.decode(bytes);
      return { epoch, topicsHash };
    },
  },
  targetEpoch: {
    key: targetEpochKey,
    encode: ({ epoch, atMs }, clock) =>
      targetEpochValue.encode({ assignmentEpoch: epoch, assignmentTimestamp: clock.toWall(atMs) }),
    decode(bytes, clock) {
      const { assignmentEpoch: epoch, assignmentTimestamp } = targetEpochValue.decode(bytes);
      return { epoch, atMs: clock.fromWall(assignmentTimestamp) };
    },
  },
  target: {
    key: targetKey,
    encode: (target) =>
      targetValue.encode({
        topicPartitions: Array.from(target, ([topicId, partitions]) => ({ topicId, partitions })),
      }),
    decode: (bytes) =>
      new Map(targetValue.decode(bytes).topicPartitions.map((each) => [each.topicId, each.partitions])),
  },
  profile: { key: consumerMemberKey, encode: encodeProfile, decode: decodeProfile },
  progress: { key: memberStateKey, encode: encodeProgress, decode: decodeProgress },
};

function encodeConsumerRecord(
  record: ConsumerRecord,
  clock: SteadyClock,
): { key: Buffer; value: Buffer | null } {
  const { part, group: groupId, member: memberId, value } = record;
  const codec = codecs[part] as PartCodec<typeof value>;
  const schema = codec.key as VersionedSchema<(typeof consumerMemberKey)['fields']>;
  return {
    key: schema.encode({ groupId, memberId }),
    value: value === null ? null : codec.encode(value, clock),
  };
}

/** Decodes a record of a group in the consumer protocol (KIP-848). Returns undefined for any other record type. */
function decodeConsumerRecord(
  key: Uint8Array,
  value: Uint8Array | null,
  clock: SteadyClock,
): ConsumerRecord | undefined {
  const version = Reader.of(key).int16();
  const found = Object.entries(codecs).find(([, codec]) => codec.key.maxVersion === version);
  if (found === undefined) return undefined;
  const [part, codec] = found;
  const { groupId: group, memberId: member = '' } = codec.key.decode(key) as MessageOf<
    typeof consumerMemberKey
  >;
  const decoded = value === null ? null : codec.decode(value, clock);
  return { kind: 'consumer', group, part, member, value: decoded } as ConsumerRecord;
}

function encodeProfile(profile: MemberProfile): Buffer {
  const { topics: subscribedTopicNames, pattern: subscribedTopicRegex, assignor: serverAssignor } = profile;
  const { classic } = profile;
  return consumerMemberValue.encode({
    ...profile,
    subscribedTopicNames,
    subscribedTopicRegex,
    serverAssignor,
    classicMemberMetadata: classic && {
      sessionTimeoutMs: classic.sessionTimeoutMs,
      supportedProtocols: classic.protocols,
    },
  });
}

function decodeProfile(bytes: Uint8Array): MemberProfile {
  const { instanceId, rackId, clientId, clientHost, rebalanceTimeoutMs, ...rest } =
    consumerMemberValue.decode(bytes);
  const classic = rest.classicMemberMetadata;
  return {
    instanceId,
    rackId,
    clientId,
    clientHost,
    rebalanceTimeoutMs,
    topics: rest.subscribedTopicNames,
    pattern: rest.subscribedTopicRegex,
    assignor: rest.serverAssignor,
    classic: classic?.supportedProtocols.length
      ? {
          sessionTimeoutMs: classic.sessionTimeoutMs,
          protocols: classic.supportedProtocols.map(({ name, metadata }) => ({
            name,
            metadata: copyOf(metadata),
          })),
        }
      : null,
  };
}

const PHASES: readonly MemberPhase[] = ['stable', 'revoking', 'waiting'];

function encodeProgress({ epoch, previousEpoch, phase, assigned, revoking }: MemberProgress): Buffer {
  return memberStateValue.encode({
    memberEpoch: epoch,
    previousMemberEpoch: previousEpoch,
    state: PHASES.indexOf(phase),
    assignedPartitions: heldMessage(assigned),
    partitionsPendingRevocation: heldMessage(revoking),
  });
}

function decodeProgress(bytes: Uint8Array): MemberProgress {
  const { memberEpoch, previousMemberEpoch, state, ...partitions } = memberStateValue.decode(bytes);
  return {
    epoch: memberEpoch,
    previousEpoch: previousMemberEpoch,
    phase: PHASES[state] ?? 'waiting',
    assigned: heldPartitions(partitions.assignedPartitions, memberEpoch),
    revoking: heldPartitions(partitions.partitionsPendingRevocation, memberEpoch),
  };
}

function heldMessage(held: HeldPartitions) {
  return Array.from(held, ([topicId, partitions]) => ({
    topicId,
    partitions: [...partitions.keys()],
    assignmentEpochs: [...partitions.values()],
  }));
}

/**
 * Converts a member's stored partitions. Kafka before 4.4 stores no epoch per partition, so `memberEpoch` is the
 * default.
 */
function heldPartitions(
  message: MessageOf<typeof memberStateValue>['assignedPartitions'],
  memberEpoch: number,
): HeldPartitions {
  return new Map(
    message.map(({ topicId, partitions, assignmentEpochs }) => [
      topicId,
      new Map(partitions.map((partition, n) => [partition, assignmentEpochs?.[n] ?? memberEpoch])),
    ]),
  );
}
