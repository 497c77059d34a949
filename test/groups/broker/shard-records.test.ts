import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { decodeShardRecord, encodeShardRecord } from '../../../src/groups/broker/shard-records.ts';
import type { ShardRecord } from '../../../src/groups/core/group-shard.ts';
import { offsetKey } from '../../../src/groups/protocol/group-records.ts';
import { steadyClock } from '../../engine/coordinator/environment-fixtures.ts';
import { type GroupCoordinator, readVectors } from '../../rpc/protocol/wire-fixtures.ts';
import * as fc from '../../tools/fast-check.ts';

const { records } = readVectors<GroupCoordinator>('kafka-group-coordinator-4.4.0.json');
const keyOf = (name: string) => Buffer.from(records[name].key, 'base64');
const storedValue = (name: string) => Buffer.from(records[name].value, 'base64');

const encode = (record: ShardRecord) => encodeShardRecord(record, steadyClock);
const decode = (key: Uint8Array, value: Uint8Array | null) => decodeShardRecord(key, value, steadyClock);

test('groups that Kafka has stored are written with the same bytes again', () => {
  for (const name of ['group', 'emptyGroup']) {
    const [key, value] = [keyOf(name), storedValue(name)];
    assert.equal(encode(decode(key, value) as ShardRecord), { key, value }, name);
  }
});

test('offsets and deletions survive being written and read', () => {
  for (const [name, value] of [
    ['offset', storedValue('offset')],
    ['offset', null],
    ['group', null],
  ] as const) {
    const record = decode(keyOf(name), value) as ShardRecord;
    assert.is(record.value === null, value === null);
    const written = encode(record);
    assert.equal(written.key, keyOf(name));
    assert.equal(decode(written.key, written.value), record);
  }
});

test('a group in the newer protocol is found by the key that Kafka gives it', () => {
  const record = decode(keyOf('groupOfTheNewerProtocol'), null) as ShardRecord;
  assert.equal(record, { kind: 'consumer', group: 'billing', part: 'group', member: '', value: null });
  assert.equal(encode(record).key, keyOf('groupOfTheNewerProtocol'));
});

test('a restored group does not share memory with the records that were read', () => {
  const value = storedValue('group');
  const record = decode(keyOf('group'), value) as ShardRecord;
  value.fill(0xff);
  assert.equal(encode(record).value, storedValue('group'));
});

test('records of other kinds and malformed ones are passed over', () => {
  // So begin the keys of groups of Kafka Streams.
  assert.is(decode(Buffer.of(0, 17, 0, 1, 103), null), undefined);
  const key = offsetKey.encode({ group: 'g', topic: 't', partition: 0 });
  const bytes = fc.uint8Array({ maxLength: 60 });
  const any = fc.tuple(fc.oneof(bytes, fc.constant(key)), fc.option(bytes));
  fc.assert(
    fc.property(any, ([anyKey, value]) => {
      decode(anyKey, value);
    }),
    { numRuns: 1_000 },
  );
});

test.run();
