import type { SteadyClock } from '../../engine/common/wall-time.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import type { ShardRecord } from '../core/group-shard.ts';
import { metadataOf } from '../core/membership.ts';
import {
  decodeGroupRecordKey,
  groupKey,
  groupValue,
  offsetKey,
  offsetValue,
} from '../protocol/group-records.ts';
import { decodeConsumerRecord, encodeConsumerRecord } from './consumer-records.ts';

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
    return { key: offsetKey.encode(record), value: offsetValue.encode({ ...rest, commitTimestamp }) };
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
 * Returns undefined for a record of an unknown kind, and for a malformed one: any client can write to the
 * topic, and must not keep its groups from being loaded. The key versions 10000 and 10001 must stay unused:
 * older directories hold the states and properties of share groups under them.
 */
export function decodeShardRecord(
  key: Uint8Array,
  value: Uint8Array | null,
  clock: SteadyClock,
): ShardRecord | undefined {
  try {
    return decode(key, value, clock);
  } catch (error) {
    if (error instanceof MalformedMessageError) return undefined;
    throw error;
  }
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

/** The bytes are a view of memory that is shared with many other records. */
function copyOf(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes);
}
