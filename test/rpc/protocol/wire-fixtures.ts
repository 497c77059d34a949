import { readFileSync } from 'node:fs';
import { consumerAssignment, consumerSubscription } from '../../../src/groups/protocol/consumer-protocol.ts';
import {
  consumerGroupKey,
  consumerGroupValue,
  consumerMemberKey,
  consumerMemberValue,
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
} from '../../../src/groups/protocol/group-records.ts';
import * as groups from '../../../src/groups/protocol/groups.ts';
import * as access from '../../../src/kafka/protocol/access.ts';
import * as cluster from '../../../src/kafka/protocol/cluster.ts';
import * as records from '../../../src/kafka/protocol/records.ts';
import * as topics from '../../../src/kafka/protocol/topics.ts';
import {
  type Api,
  requestHeader,
  responseHeader,
  type Schema,
} from '../../../src/rpc/protocol/schema/message.ts';
import { transactionKey, transactionValue } from '../../../src/transactions/protocol/transaction-records.ts';
import * as transactions from '../../../src/transactions/protocol/transactions.ts';

const VECTORS = new URL('../../../../test/vectors/wire/', import.meta.url);

// biome-ignore lint/suspicious/noExplicitAny: the tests go through the schemas of all messages.
export type AnySchema = Schema<any>;

/** Every declared API of Kafka, by key. */
export const apis: readonly Api[] = [access, cluster, groups, records, topics, transactions]
  .flatMap((module) => Object.values<Api>(module))
  .sort((one, other) => one.key - other.key);

/** Every declared message by the name that Kafka's definitions give it. */
export const schemas: ReadonlyMap<string, AnySchema> = new Map<string, AnySchema>([
  ...apis.flatMap(({ name, request, response }): [string, AnySchema][] => [
    [`${name}Request`, request],
    [`${name}Response`, response],
  ]),
  ['RequestHeader', requestHeader],
  ['ResponseHeader', responseHeader],
  ['ConsumerProtocolSubscription', consumerSubscription],
  ['ConsumerProtocolAssignment', consumerAssignment],
  ['OffsetCommitKey', offsetKey],
  ['OffsetCommitValue', offsetValue],
  ['GroupMetadataKey', groupKey],
  ['GroupMetadataValue', groupValue],
  ['ConsumerGroupMetadataKey', consumerGroupKey],
  ['ConsumerGroupMetadataValue', consumerGroupValue],
  ['ConsumerGroupMemberMetadataKey', consumerMemberKey],
  ['ConsumerGroupMemberMetadataValue', consumerMemberValue],
  ['ConsumerGroupTargetAssignmentMetadataKey', targetEpochKey],
  ['ConsumerGroupTargetAssignmentMetadataValue', targetEpochValue],
  ['ConsumerGroupTargetAssignmentMemberKey', targetKey],
  ['ConsumerGroupTargetAssignmentMemberValue', targetValue],
  ['ConsumerGroupCurrentMemberAssignmentKey', memberStateKey],
  ['ConsumerGroupCurrentMemberAssignmentValue', memberStateValue],
  ['TransactionLogKey', transactionKey],
  ['TransactionLogValue', transactionValue],
]);

export function schemaOf(name: string): AnySchema {
  const schema = schemas.get(name);
  if (schema === undefined) throw new Error(`no message ${name} is declared`);
  return schema;
}

export function versionsOf({ minVersion, maxVersion }: AnySchema): number[] {
  return Array.from({ length: maxVersion - minVersion + 1 }, (_, n) => minVersion + n);
}

export function readVectors<T>(file: string): T {
  return JSON.parse(readFileSync(new URL(file, VECTORS), 'utf8'));
}

/** One message as another implementation encodes it. Bytes are base64, within the value too. */
export interface EncodedMessage {
  readonly message: string;
  readonly version: number;
  readonly value: Readonly<Record<string, unknown>>;
  readonly bytes: string;
}

export interface Kafkajs {
  readonly requests: readonly (EncodedMessage & { readonly header: string })[];
  readonly members: Readonly<Record<'subscription' | 'subscriptionVersion1' | 'assignment', string>>;
}

/** Kafka 4 dropped the oldest versions, which are from the release before. */
export const JAVA_CLIENTS = ['kafka-clients-3.9.1.json', 'kafka-clients-4.4.0.json'] as const;

interface StoredRecord {
  readonly key: string;
  readonly value: string;
}

/** What a broker of Kafka stores in __consumer_offsets, and what its members exchange. */
export interface GroupCoordinator {
  readonly records: Readonly<Record<string, StoredRecord>>;
  readonly members: Readonly<Record<'subscription' | 'assignment', string>>;
}
