import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../../src/engine/common/errors.ts';
import type { Acl } from '../../../../src/engine/core/access/acl.ts';
import { decodeRecords } from '../../../../src/engine/core/metadata/decode-records.ts';
import { encodeRecords, type MetadataRecord } from '../../../../src/engine/core/metadata/records.ts';
import * as fc from '../../../tools/fast-check.ts';
import { rejection } from '../../client/error-assertions.ts';
import { directoryOf, uuidOf } from './fixtures.ts';

const topicId = uuidOf('topic');

const acl: Acl = {
  resourceType: 'topic',
  resourceName: 'é',
  patternType: 'prefixed',
  principal: 'User:a',
  host: '*',
  operation: 'read',
  permission: 'deny',
};
const credential = {
  mechanism: 'SCRAM-SHA-256',
  salt: 'c2FsdA==',
  iterations: 4_096,
  storedKey: 'c3RvcmVk',
  serverKey: 'c2VydmVy',
} as const;

/** One record of each type, with all optional fields. */
const all: readonly MetadataRecord[] = [
  { type: 'cluster', clusterId: 'c', version: 1 },
  { type: 'broker', id: 1, epoch: 0, directoryId: directoryOf(1), rack: 'a', state: 'active' },
  { type: 'broker', id: 2, epoch: 1, directoryId: directoryOf(2), rack: null, state: 'shutting-down' },
  { type: 'broker-state', id: 1, epoch: 0, state: 'fenced' },
  { type: 'broker-removed', id: 1, epoch: 0 },
  { type: 'broker-config', id: -1, config: { 'retention.ms': 5 } },
  { type: 'user', name: 'alice', credentials: [credential] },
  { type: 'topic', name: 'a.b_c-D', topicId, config: { 'cleanup.policy': 'compact', 'retention.ms': 0.5 } },
  { type: 'topic-config', topicId, config: {} },
  { type: 'topic-removed', topicId },
  { type: 'partitions-removed', topicId, count: 2 },
  {
    type: 'partition',
    id: 3,
    topicId,
    partition: 0,
    replicas: [2, 1],
    isr: [1],
    leader: -1,
    leaderEpoch: 7,
    partitionEpoch: 9,
    eligible: [2],
    adding: [1],
    removing: [2],
    throttle: 1_000_000,
    missing: 2,
    lostDirectory: directoryOf(1),
    isNew: true,
  },
  { type: 'logs-created', partitions: [3] },
  {
    type: 'partition-change',
    id: 3,
    partitionEpoch: 10,
    replicas: [1],
    isr: [1],
    leader: 1,
    eligible: [],
    adding: [],
    removing: [],
    throttle: null,
    lostDirectory: null,
  },
  { type: 'producer-ids', broker: 1, brokerEpoch: 0, first: 0, count: 1_000 },
  { type: 'acl', ...acl },
  { type: 'acl-removed', ...acl },
  { type: 'ids', nextPartition: 4, nextBrokerEpoch: 2, nextProducerId: 1_000 },
];

function decode(records: unknown): MetadataRecord[] {
  return decodeRecords(Buffer.from(JSON.stringify(records)), 'entry 7 of /data/log');
}

function rejected(records: unknown, message: RegExp): void {
  assert.throws(
    () => decode(records),
    rejection('DATA_DIRECTORY_INVALID', message),
    `${JSON.stringify(records)} should be rejected by ${message}`,
  );
}

test('records are decoded as they were encoded, at any byte offset', () => {
  assert.equal(decodeRecords(encodeRecords(all), 'here'), all);
  const bytes = encodeRecords(all);
  const shared = new Uint8Array(new SharedArrayBuffer(bytes.length + 9), 5, bytes.length);
  shared.set(bytes);
  assert.equal(decodeRecords(shared, 'here'), all);
  assert.equal(decodeRecords(encodeRecords([]), 'here'), []);
});

test('unknown types, fields and versions are rejected as those of a newer Tidemark', () => {
  const newer = /newer version of Tidemark/;
  rejected([...all, { type: 'future', id: 1 }], newer);
  rejected([{ type: 'toString' }], newer);
  rejected([{ ...all[0], version: 2 }], newer);
  for (const record of all) rejected([{ ...record, colour: 1 }], newer);
});

test('a missing field, or one of the wrong type, is rejected', () => {
  const both = ['eligible', 'adding', 'removing', 'throttle', 'missing', 'lostDirectory'];
  const optional: Record<string, readonly string[]> = {
    partition: [...both, 'isNew'],
    'partition-change': ['replicas', 'isr', 'leader', ...both],
  };
  const anyText = ['rack', 'resourceName', 'principal', 'host'];
  for (const record of all) {
    for (const name of Object.keys(record)) {
      if (name === 'type') continue;
      for (const wrong of [true, { a: [] }, [[]], 'with spaces ', -7, 1.5, 2 ** 60, [1, 1], [0]]) {
        const isFree = anyText.includes(name) || (record.type === 'user' && name === 'name');
        if (isFree && typeof wrong === 'string') continue;
        if (name === 'isNew' && wrong === true) continue;
        if (name === 'partitions' && Array.isArray(wrong) && typeof wrong[0] === 'number') continue;
        rejected(
          [{ ...record, [name]: wrong }],
          new RegExp(`${name} of record 0 \\(${record.type}\\) must be`),
        );
      }
      const { [name as 'type']: _, ...rest } = record;
      if (optional[record.type]?.includes(name)) assert.equal(decode([rest]), [rest]);
      else rejected([rest], new RegExp(`${name} of record 0`));
    }
  }
});

test('a partition with contradictory fields is rejected', () => {
  const partition = all.find(({ type }) => type === 'partition');
  rejected([{ ...partition, isr: [3] }], /its ISR must be some of its replicas/);
  rejected([{ ...partition, leader: 2 }], /its leader must be in its ISR/);
  rejected([{ ...partition, adding: [3] }], /must be among its replicas/);
  rejected([{ ...partition, removing: [3] }], /must be among its replicas/);
  rejected([{ ...partition, eligible: [3] }], /eligible brokers must be among its replicas/);
  rejected([{ ...partition, eligible: [1] }], /and not in its ISR/);
  rejected([{ ...partition, isr: [] }], /isr .* at least 1 different brokers/);
});

test('anything but a list of records is rejected', () => {
  for (const value of [{}, 'text', 5, null]) rejected(value, /must be a list of records/);
  for (const value of [null, 5, [], 'text']) rejected([value], /record 0 must be an object/);
  rejected([{}], /type of record 0 must be a string/);
  const broken = (bytes: Uint8Array) => () => decodeRecords(bytes, 'here');
  assert.throws(broken(Buffer.from('[{')), rejection('DATA_DIRECTORY_INVALID', /not JSON/));
  assert.throws(broken(Buffer.from([0x5b, 0xff, 0x5d])), rejection('DATA_DIRECTORY_INVALID', /not UTF-8/));
  assert.throws(broken(new Uint8Array(0)), rejection('DATA_DIRECTORY_INVALID', /not JSON/));
});

test('a configuration property named __proto__ is rejected', () => {
  const text = `[{"type":"topic-config","topicId":"${topicId}","config":{"__proto__":{}}}]`;
  const decoding = () => decodeRecords(Buffer.from(text), 'here');
  assert.throws(decoding, rejection('DATA_DIRECTORY_INVALID', /config of record 0/));
});

test('changed bytes are either decoded or rejected with an error', () => {
  const whole = encodeRecords(all);
  const flips = fc.array(fc.tuple(fc.nat(whole.length - 1), fc.nat(255)), { minLength: 1, maxLength: 3 });
  fc.assert(
    fc.property(flips, (changes) => {
      const bytes = Uint8Array.from(whole);
      for (const [at, value] of changes) bytes[at] = value;
      try {
        assert.is(decodeRecords(bytes, 'here').length, all.length);
      } catch (error) {
        if (!(error instanceof TidemarkError)) throw error;
      }
    }),
    { numRuns: 2_000 },
  );
});

test.run();
