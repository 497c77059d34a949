import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { encodeValue, json, type Serializer, text } from '../../../src/engine/client/serializers.ts';
import type { RecordInput } from '../../../src/engine/common/types.ts';
import { rejection } from './error-assertions.ts';

test('json and text give back what they have encoded, and null for a tombstone', () => {
  for (const value of [{ item: 'teapöt', count: 2 }, [1, 'two', null], 'text', 0, false])
    assert.equal(json.decode(Buffer.from(json.encode(value) as string)), value);
  assert.is(text.decode(Buffer.from(text.encode('zwölf') as string)), 'zwölf');
  assert.equal([json.decode(null), text.decode(null)], [null, null]);
});

test('only the value of a record is encoded, and a tombstone stays one', () => {
  const record = { key: 'k', headers: { a: 'b' }, timestamp: 5, partition: 1 };
  assert.equal(encodeValue(json, 't', { ...record, value: { n: 1 } }), { ...record, value: '{"n":1}' });
  assert.equal(encodeValue(json, 't', { ...record, value: null }), { ...record, value: null });
  class Order {
    get key(): string {
      return 'from a getter';
    }
    get value(): object {
      return { n: 2 };
    }
  }
  const { key, value } = encodeValue(json, 't', new Order());
  assert.equal([key, value], ['from a getter', '{"n":2}']);
});

test('a record keeps its partition', () => {
  assert.is(encodeValue(json, 't', { partition: 7, value: { n: 1 } }).partition, 7);
});

test('an error names the record whose value could not be encoded', () => {
  const circular: Record<string, unknown> = {};
  circular.self = circular;
  for (const value of [circular, 5n, () => 1, Buffer.from('bytes')]) {
    assert.throws(
      () => encodeValue(json, 'orders', { key: 'k7', value }, 3),
      rejection('INVALID_RECORD', /record 3 of the call with key 'k7' for topic 'orders'/s),
      String(value),
    );
  }
  const broken = { encode: () => 5 } as unknown as Serializer<string>;
  assert.throws(() => encodeValue(broken, 't', { value: 'v' }), rejection('INVALID_RECORD', /returned 5/));
  assert.throws(
    () => encodeValue(text, 't', { value: 5 } as unknown as RecordInput<string>),
    rejection('INVALID_RECORD'),
  );
});

test('a misspelt field is rejected, with a serializer too', () => {
  const record = { value: 'v', heders: {} };
  assert.throws(() => encodeValue(text, 't', record), rejection('INVALID_RECORD', /headers/));
});

test('json rejects a promise, and names the field that JSON would turn into {}', () => {
  const wrong: [unknown, RegExp][] = [
    [Promise.resolve(1), /await/],
    // biome-ignore lint/suspicious/noThenProperty: the query builders of database clients are such objects.
    [{ table: 'users', then() {} }, /await/],
    [{ user: Promise.resolve(1) }, /Promise at value\.user /],
    [{ items: [{}, { tags: new Set(['a']) }] }, /Set at value\.items\[1\]\.tags /],
    [{ toJSON: () => ({ prices: new Map() }) }, /Map at value\.prices /],
    [new Error('lost'), /Error at value /],
  ];
  for (const [value, hint] of wrong)
    assert.throws(() => encodeValue(json, 't', { value }), rejection('INVALID_RECORD', hint), `${hint}`);
  const valid = { empty: {}, none: null, at: new Date(0), own: { hidden: new Map(), toJSON: () => '{}' } };
  assert.is(json.encode(valid), JSON.stringify(valid));
});

test.run();
