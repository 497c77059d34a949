import { wallTime } from '../../engine/common/wall-time.ts';
import {
  array,
  bytes,
  int8,
  int32,
  int64,
  nullableArray,
  nullableString,
  nullableStruct,
  string,
  structArray,
  timestamp,
  uuid,
} from '../../rpc/protocol/schema/fields.ts';
import { VersionedSchema } from '../../rpc/protocol/schema/message.ts';
import { Reader } from '../../rpc/protocol/schema/reader.ts';

// Keys and values of the records in __consumer_offsets, in Kafka's format. The key version identifies the
// record type.
const OFFSET_KEY_VERSION = 1;
const GROUP_KEY_VERSION = 2;

/** Values are written in version 3, because older releases of Kafka cannot read version 4. */
const VALUE_VERSIONS = { versions: [0, 4], flexibleFrom: 4, written: 3 } as const;

export const offsetKey = new VersionedSchema(
  { group: string(), topic: string(), partition: int32() },
  { versions: [0, OFFSET_KEY_VERSION] },
);

export const offsetValue = new VersionedSchema(
  {
    offset: int64(),
    leaderEpoch: int32({ from: 3, default: -1 }),
    metadata: string(),
    commitTimestamp: timestamp(),
    expireTimestamp: int64({ from: 1, to: 1, default: -1 }),
    topicId: uuid({ from: 4, tag: 0 }),
  },
  VALUE_VERSIONS,
);

export const groupKey = new VersionedSchema(
  { group: string() },
  { versions: [GROUP_KEY_VERSION, GROUP_KEY_VERSION] },
);

export const groupValue = new VersionedSchema(
  {
    protocolType: string(),
    generation: int32(),
    protocol: nullableString(),
    leader: nullableString(),
    currentStateTimestamp: timestamp({ from: 2, default: wallTime(-1) }),
    members: structArray({
      memberId: string(),
      groupInstanceId: nullableString({ from: 3 }),
      clientId: string(),
      clientHost: string(),
      rebalanceTimeout: int32({ from: 1, default: -1 }),
      sessionTimeout: int32(),
      subscription: bytes(),
      assignment: bytes(),
    }),
  },
  VALUE_VERSIONS,
);

export type GroupRecordKey =
  | { readonly kind: 'offset'; readonly group: string; readonly topic: string; readonly partition: number }
  | { readonly kind: 'group'; readonly group: string };

/** Decodes the key of an offset record or a classic group's record. Returns undefined for any other record type. */
export function decodeGroupRecordKey(key: Uint8Array): GroupRecordKey | undefined {
  const version = Reader.of(key).int16();
  if (version <= OFFSET_KEY_VERSION) return { kind: 'offset', ...offsetKey.decode(key) };
  return version === GROUP_KEY_VERSION ? { kind: 'group', ...groupKey.decode(key) } : undefined;
}

// The records of groups in the consumer protocol (KIP-848).
const VALUE = { versions: [0, 0], flexibleFrom: 0 } as const;

function keyOf(version: number) {
  return new VersionedSchema({ groupId: string() }, { versions: [version, version] });
}

function memberKeyOf(version: number) {
  return new VersionedSchema({ groupId: string(), memberId: string() }, { versions: [version, version] });
}

export const consumerGroupKey = keyOf(3);
export const consumerMemberKey = memberKeyOf(5);
export const targetEpochKey = keyOf(6);
export const targetKey = memberKeyOf(7);
export const memberStateKey = memberKeyOf(8);
export const consumerGroupValue = new VersionedSchema(
  { epoch: int32(), metadataHash: int64({ tag: 0 }) },
  VALUE,
);

export const consumerMemberValue = new VersionedSchema(
  {
    instanceId: nullableString(),
    rackId: nullableString(),
    clientId: string(),
    clientHost: string(),
    subscribedTopicNames: array(string()),
    subscribedTopicRegex: nullableString(),
    rebalanceTimeoutMs: int32({ default: -1 }),
    serverAssignor: nullableString(),
    /**
     * Set for classic members, and null for all other members. If the field is absent, Kafka defaults to an empty
     * struct.
     */
    classicMemberMetadata: nullableStruct(
      {
        sessionTimeoutMs: int32(),
        supportedProtocols: structArray({ name: string(), metadata: bytes() }),
      },
      { tag: 0, default: { sessionTimeoutMs: 0, supportedProtocols: [] } },
    ),
  },
  VALUE,
);

export const targetEpochValue = new VersionedSchema(
  { assignmentEpoch: int32(), assignmentTimestamp: timestamp({ tag: 0 }) },
  VALUE,
);

export const targetValue = new VersionedSchema(
  { topicPartitions: structArray({ topicId: uuid(), partitions: array(int32()) }) },
  VALUE,
);

const heldPartitions = () =>
  structArray({
    topicId: uuid(),
    partitions: array(int32()),
    /** The epoch in which the member got each of the partitions. */
    assignmentEpochs: nullableArray(int32(), { tag: 0 }),
  });

export const memberStateValue = new VersionedSchema(
  {
    memberEpoch: int32(),
    previousMemberEpoch: int32(),
    /** 0: stable, 1: has partitions to revoke, 2: waits until others have revoked partitions. */
    state: int8(),
    assignedPartitions: heldPartitions(),
    partitionsPendingRevocation: heldPartitions(),
  },
  VALUE,
);
