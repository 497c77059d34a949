// The subscriptions and assignments that the members of a classic group exchange through the group's coordinator.
import {
  array,
  int32,
  nullableBytes,
  nullableString,
  string,
  struct,
} from '../../rpc/protocol/schema/fields.ts';
import { type MessageOf, Schema, VersionedSchema } from '../../rpc/protocol/schema/message.ts';
import { Reader } from '../../rpc/protocol/schema/reader.ts';
import { Writer } from '../../rpc/protocol/schema/writer.ts';

const topicPartitions = struct({ topic: string(), partitions: array(int32()) });

export const CONSUMER_PROTOCOL = 'consumer';

/** The topics that a member subscribes to, and the partitions that it owns now. */
export const consumerSubscription = new VersionedSchema(
  {
    topics: array(string()),
    userData: nullableBytes(),
    ownedPartitions: array(topicPartitions, { from: 1 }),
    generationId: int32({ from: 2, default: -1 }),
    rackId: nullableString({ from: 3 }),
  },
  { versions: [0, 3] },
);

/** The partitions that the group's leader has assigned to a member. */
export const consumerAssignment = new VersionedSchema(
  { assignedPartitions: array(topicPartitions), userData: nullableBytes() },
  { versions: [0, 3] },
);

export type ConsumerSubscription = MessageOf<typeof consumerSubscription>;
export type ConsumerAssignment = MessageOf<typeof consumerAssignment>;

/**
 * Decodes a subscription. Accepts one that has only the fields of version 0, whatever version it declares, because
 * kafka-go and old versions of kafkajs send those fields as version 1.
 */
export function decodeSubscription(bytes: Uint8Array): ConsumerSubscription {
  const reader = Reader.of(bytes);
  reader.int16();
  const oldest = consumerSubscription.read(reader, 0);
  return reader.remaining === 0 ? oldest : consumerSubscription.decode(bytes);
}

/** Decodes an assignment. It can have zero bytes, because a kafkajs leader omits members that get no partitions. */
export function decodeAssignment(bytes: Uint8Array): ConsumerAssignment {
  return bytes.length === 0 ? { assignedPartitions: [], userData: null } : consumerAssignment.decode(bytes);
}

const lastAssignment = new Schema(
  { previousAssignment: array(topicPartitions), generation: int32({ from: 1, default: -1 }) },
  { versions: [0, 1] },
);

/** The user data of a subscription with the `sticky` assignor. */
export type LastAssignment = MessageOf<typeof lastAssignment>;

export function encodeLastAssignment(value: LastAssignment): Buffer {
  const writer = new Writer();
  lastAssignment.write(writer, value, 1);
  return writer.written;
}

/**
 * Decodes the user data of the `sticky` assignor. It has no version field, so the generation is read if bytes remain.
 */
export function decodeLastAssignment(userData: Uint8Array): LastAssignment {
  const reader = Reader.of(userData);
  const value = lastAssignment.read(reader, 0);
  return reader.remaining === 0 ? value : { ...value, generation: reader.int32() };
}

/** Encodes the user data of the `cooperative-sticky` assignor. */
export function encodeGeneration(generation: number): Buffer {
  const writer = new Writer();
  writer.int32(generation);
  return writer.written;
}

export function decodeGeneration(userData: Uint8Array): number {
  return Reader.of(userData).int32();
}
