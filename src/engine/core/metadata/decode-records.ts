import { isUtf8 } from 'node:buffer';
import { show, TidemarkError } from '../../common/errors.ts';
import { MAX_BROKERS, MAX_PARTITIONS, MAX_PARTITIONS_PER_TOPIC } from '../../common/limits.ts';
import { operations, patternTypes, permissions, resourceTypes } from '../access/acl.ts';
import {
  ALL_BROKERS,
  CLUSTER_ID,
  MAX_BROKER_ID,
  METADATA_VERSION,
  type MetadataRecord,
  type PartitionRecord,
  RACK,
  USER_NAME,
  UUID,
} from './records.ts';

/** Returns a description of the expected value, or undefined if the value is valid. */
type FieldCheck = (value: unknown) => string | undefined;
type FieldChecks = { readonly [name: string]: FieldCheck };

const MAX_EPOCH = 2 ** 31 - 1;
const PROPERTY = /^[a-z0-9._-]{1,200}$/;

const brokerId = integer(1, MAX_BROKER_ID);
const uuid = text(UUID);
const counter = integer(0);
const epoch = integer(0, MAX_EPOCH);
const partitionId = integer(0, MAX_PARTITIONS - 1);
const leader: FieldCheck = (value) => (value === -1 ? undefined : brokerId(value));
const state = oneOf(['fenced', 'active', 'shutting-down']);

const name = text(/^.{1,1000}$/su);
const acl: FieldChecks = {
  resourceType: oneOf(Object.keys(resourceTypes)),
  resourceName: name,
  patternType: oneOf(Object.keys(patternTypes)),
  principal: name,
  host: name,
  operation: oneOf(Object.keys(operations)),
  permission: oneOf(Object.keys(permissions)),
};
const base64 = text(/^[A-Za-z0-9+/]+=*$/);
const credentialFields: FieldChecks = {
  mechanism: oneOf(['SCRAM-SHA-256', 'SCRAM-SHA-512']),
  salt: base64,
  iterations: integer(1),
  storedKey: base64,
  serverKey: base64,
};

/** The fields that each type of record may have, with the check for each field. */
const fieldsByType: { readonly [type in MetadataRecord['type']]: FieldChecks } = {
  cluster: { clusterId: text(CLUSTER_ID), version: integer(1) },
  'cluster-restored': { clusterId: text(CLUSTER_ID) },
  broker: { id: brokerId, epoch: counter, directoryId: uuid, rack: orNull(text(RACK)), state },
  'broker-state': { id: brokerId, epoch: counter, state },
  'broker-removed': { id: brokerId, epoch: counter },
  'broker-config': { id: (value) => (value === ALL_BROKERS ? undefined : brokerId(value)), config },
  user: { name: text(USER_NAME), credentials },
  topic: { name: text(/^(?!\.{1,2}$)[a-zA-Z0-9._-]{1,249}$/), topicId: uuid, config },
  'topic-config': { topicId: uuid, config },
  'topic-removed': { topicId: uuid },
  partition: {
    id: partitionId,
    topicId: uuid,
    partition: integer(0, MAX_PARTITIONS_PER_TOPIC - 1),
    replicas: brokers(1),
    isr: brokers(1),
    leader,
    leaderEpoch: epoch,
    partitionEpoch: epoch,
    eligible: orAbsent(brokers(1)),
    adding: orAbsent(brokers(1)),
    removing: orAbsent(brokers(1)),
    throttle: orAbsent(integer(1)),
    missing: orAbsent(integer(1, MAX_BROKERS)),
    lostDirectory: orAbsent(uuid),
    isNew: orAbsent((value) => (value === true ? undefined : 'true')),
  },
  'logs-created': { partitions: partitionIds },
  'partition-change': {
    id: partitionId,
    partitionEpoch: epoch,
    replicas: orAbsent(brokers(1)),
    isr: orAbsent(brokers(1)),
    leader: orAbsent(leader),
    leaderEpoch: orAbsent(epoch),
    eligible: orAbsent(brokers(0)),
    adding: orAbsent(brokers(0)),
    removing: orAbsent(brokers(0)),
    throttle: orAbsent(orNull(integer(1))),
    missing: orAbsent(integer(0, MAX_BROKERS)),
    lostDirectory: orAbsent(orNull(uuid)),
  },
  'partitions-removed': { topicId: uuid, count: integer(1, MAX_PARTITIONS_PER_TOPIC) },
  'producer-ids': {
    broker: brokerId,
    brokerEpoch: counter,
    first: counter,
    count: integer(1, MAX_EPOCH),
  },
  acl,
  'acl-removed': acl,
  ids: { nextPartition: integer(0, MAX_PARTITIONS), nextBrokerEpoch: counter, nextProducerId: counter },
};

/**
 * Decodes the output of encodeRecords(), which may be corrupt in any way. `where` names the source of the bytes in
 * errors.
 */
export function decodeRecords(bytes: Uint8Array, where: string): MetadataRecord[] {
  if (!isUtf8(bytes)) throw corruptError(where, 'it is not UTF-8');
  let parsed: unknown;
  try {
    parsed = JSON.parse(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString());
  } catch (cause) {
    throw corruptError(where, `it is not JSON: ${(cause as Error).message}`, cause);
  }
  if (!Array.isArray(parsed))
    throw corruptError(where, `it must be a list of records; it is ${show(parsed)}`);
  return parsed.map((value, n) => recordOf(where, n, value));
}

function recordOf(where: string, n: number, value: unknown): MetadataRecord {
  if (!isObject(value)) throw corruptError(where, `record ${n} must be an object; it is ${show(value)}`);
  const { type } = value;
  if (typeof type !== 'string') {
    throw corruptError(where, `the type of record ${n} must be a string; it is ${show(type)}`);
  }
  if (!Object.hasOwn(fieldsByType, type))
    throw newerVersionError(where, `record ${n} is of type ${show(type)}`);
  const fields = fieldsByType[type as MetadataRecord['type']];
  for (const name of Object.keys(value)) {
    if (name !== 'type' && !Object.hasOwn(fields, name)) {
      throw newerVersionError(where, `record ${n} (${type}) has a field ${show(name)}`);
    }
  }
  const record: Record<string, unknown> = { type };
  for (const name of Object.keys(fields)) {
    const field = value[name];
    const expected = fields[name](field);
    if (expected !== undefined) {
      throw corruptError(where, `${name} of record ${n} (${type}) must be ${expected}; it is ${show(field)}`);
    }
    if (field !== undefined) record[name] = field;
  }
  if (type === 'cluster' && (record.version as number) > METADATA_VERSION) {
    throw newerVersionError(where, `record ${n} begins a cluster of version ${record.version}`);
  }
  const problem = type === 'partition' ? checkPartition(record as unknown as PartitionRecord) : undefined;
  if (problem !== undefined) throw corruptError(where, `record ${n} (partition): ${problem}`);
  return record as unknown as MetadataRecord;
}

/** Checks that a partition record's fields are consistent with each other. Returns the problem, if there is one. */
function checkPartition(record: PartitionRecord): string | undefined {
  const { replicas, isr, leader: led, eligible = [], adding = [], removing = [] } = record;
  if (!isr.every((broker) => replicas.includes(broker))) return 'its ISR must be some of its replicas';
  if (led !== -1 && !isr.includes(led)) return 'its leader must be in its ISR';
  if (![...adding, ...removing].every((broker) => replicas.includes(broker))) {
    return 'the brokers in adding and removing must be among its replicas';
  }
  if (!eligible.every((broker) => replicas.includes(broker) && !isr.includes(broker))) {
    return 'its eligible brokers must be among its replicas, and not in its ISR';
  }
  return undefined;
}

/** Checks a user's credentials. The result gives no details, because an error must not reveal credentials. */
function credentials(value: unknown): string | undefined {
  const isValid =
    Array.isArray(value) &&
    value.every(
      (each) =>
        isObject(each) &&
        Object.keys(each).length === Object.keys(credentialFields).length &&
        Object.entries(credentialFields).every(([name, check]) => check(each[name]) === undefined),
    );
  return isValid ? undefined : 'a list of SCRAM credentials';
}

function integer(min: number, max = Number.MAX_SAFE_INTEGER): FieldCheck {
  return (value) =>
    typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max
      ? undefined
      : `a whole number from ${min} to ${max}`;
}

function text(pattern: RegExp): FieldCheck {
  return (value) =>
    typeof value === 'string' && pattern.test(value) ? undefined : `a string that matches ${pattern}`;
}

function oneOf(choices: readonly string[]): FieldCheck {
  return (value) => (choices.includes(value as string) ? undefined : `one of ${choices.join(', ')}`);
}

function brokers(atLeast: number): FieldCheck {
  return (value) =>
    Array.isArray(value) &&
    value.length >= atLeast &&
    value.every((id, n) => brokerId(id) === undefined && value.indexOf(id) === n)
      ? undefined
      : `a list of at least ${atLeast} different brokers`;
}

function partitionIds(value: unknown): string | undefined {
  const isValid = Array.isArray(value) && value.every((id) => partitionId(id) === undefined);
  return isValid ? undefined : 'a list of partition ids';
}

function config(value: unknown): string | undefined {
  const isValid =
    isObject(value) &&
    Object.entries(value).every(
      ([name, each]) => PROPERTY.test(name) && (typeof each === 'string' || Number.isFinite(each)),
    );
  return isValid ? undefined : 'an object of property names with strings or numbers';
}

function orNull(check: FieldCheck): FieldCheck {
  return (value) => {
    const expected = value === null ? undefined : check(value);
    return expected === undefined ? undefined : `${expected}, or null`;
  };
}

function orAbsent(check: FieldCheck): FieldCheck {
  return (value) => (value === undefined ? undefined : check(value));
}

function isObject(value: unknown): value is Record<string, unknown> {
  return value !== null && typeof value === 'object' && !Array.isArray(value);
}

function corruptError(where: string, what: string, cause?: unknown): TidemarkError {
  return new TidemarkError(
    'DATA_DIRECTORY_INVALID',
    `The metadata in ${where} is corrupt: ${what}. Restore it from a backup. The records of topics are not affected.`,
    { cause },
  );
}

function newerVersionError(where: string, what: string): TidemarkError {
  return new TidemarkError(
    'DATA_DIRECTORY_INVALID',
    `The metadata in ${where} was written by a newer version of Tidemark: ${what}, which this version does not know. Use the newer version, or another directory.`,
  );
}
