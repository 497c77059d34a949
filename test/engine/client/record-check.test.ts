import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { checkRecord } from '../../../src/engine/client/record-check.ts';
import { MAX_MESSAGE_BYTES } from '../../../src/engine/common/limits.ts';
import type { RecordInput } from '../../../src/engine/common/types.ts';
import { BatchWriter } from '../../../src/engine/log/batch/record-batch-writer.ts';
import * as fc from '../../tools/fast-check.ts';
import { isQuick } from '../../tools/quick.ts';
import { rejection } from './error-assertions.ts';

const MAX_BYTES = 1_000;
const RULES = { maxBytes: MAX_BYTES, needsKey: false, partitions: { length: 3 } };

/** For arguments that the types forbid. */
const anything = (record: unknown): RecordInput => record as RecordInput;

test('strings, bytes, null and nothing are good keys, values and header values', () => {
  const data = ['text', '', new Uint8Array(3), Buffer.from('b'), null, undefined];
  for (const key of data) {
    for (const value of data) {
      const record = value === undefined ? { key } : { key, value };
      checkRecord(record, RULES);
      checkRecord(anything({ ...record, headers: { name: value } }), RULES);
      checkRecord(anything({ ...record, headers: [['name', value]], timestamp: 5 }), RULES);
    }
  }
  checkRecord({}, RULES);
  checkRecord({ value: 'v', headers: undefined, timestamp: undefined }, RULES);
  checkRecord({ value: 'v', timestamp: -1 }, RULES);
});

test('keys and values of other kinds are rejected, with a hint', () => {
  const wrong = [
    1,
    true,
    1n,
    {},
    [],
    Symbol('s'),
    () => 1,
    new Date(),
    new ArrayBuffer(2),
    new DataView(new ArrayBuffer(1)),
    new Uint16Array(2),
  ];
  for (const what of ['key', 'value']) {
    for (const data of wrong) {
      assert.throws(
        () => checkRecord(anything({ [what]: data }), RULES),
        rejection('INVALID_RECORD', new RegExp(`^A record's ${what} must be a Uint8Array.*JSON\\.stringify`)),
        `${what} ${String(data)}`,
      );
    }
  }
  assert.throws(
    () => checkRecord(anything({ value: 'v', headers: { name: 5 } }), RULES),
    rejection('INVALID_RECORD', /header value/),
  );
});

test('values that are not records are rejected', () => {
  for (const record of [null, undefined, 'value', 5, true, () => 1]) {
    assert.throws(
      () => checkRecord(anything(record), RULES),
      rejection('INVALID_RECORD', /must be an object/),
      String(record),
    );
  }
});

test('an unknown field is rejected, with a suggestion', () => {
  const wrong: [unknown, RegExp][] = [
    [{ val: 'x' }, /no field 'val'\. Did you mean 'value'\?/],
    [{ ky: 'k', value: 'x' }, /no field 'ky'\. Did you mean 'key'\?/],
    [{ value: 'x', header: {} }, /no field 'header'\. Did you mean 'headers'\?/],
    [{ id: 1, value: 'x' }, /no field 'id'\..* Known: key, value, headers, timestamp, partition\./],
    [{ value: 'x', offset: 5 }, /no field 'offset'/],
    [{ topic: 't', partition: 2, offset: 7, value: 'x' }, /\{ key, value, headers \}.*, partition \}/],
    [{ value: 'x', topic: 't' }, /no field 'topic'/],
    [new Map([['value', 'x']]), /must be an object.*; got Map/],
    [[{ value: 'x' }], /must be an object.* sendBatch/],
    [new Date(), /must be an object.*; got Date/],
  ];
  for (const [record, message] of wrong) {
    assert.throws(
      () => checkRecord(anything(record), RULES),
      rejection('INVALID_RECORD', message),
      JSON.stringify(record),
    );
  }
});

test('an instance of a class is a record', () => {
  class Made {
    readonly value = 'v';
    toString(): string {
      return 'made';
    }
  }
  checkRecord(new Made(), RULES);
});

test('the partition of a record must exist', () => {
  for (const partition of [0, 2]) checkRecord({ value: 'v', partition }, RULES);
  for (const partition of [-1, 1.5, '1', null, Number.NaN]) {
    assert.throws(
      () => checkRecord(anything({ value: 'v', partition }), RULES),
      rejection('INVALID_RECORD', /partition must be a whole number/),
      String(partition),
    );
  }
  assert.throws(
    () => checkRecord({ value: 'v', partition: 3 }, RULES),
    rejection('UNKNOWN_TOPIC_OR_PARTITION'),
  );
});

test('headers of a wrong shape are rejected', () => {
  for (const headers of [null, 'name', 5, true, new Uint8Array(4)]) {
    assert.throws(
      () => checkRecord(anything({ value: 'v', headers }), RULES),
      rejection('INVALID_RECORD', /headers must be an object or an array/),
      String(headers),
    );
  }
  for (const pair of [
    null,
    'ab',
    ['name'],
    ['name', 'value', 'more'],
    [5, 'value'],
    [null, 'v'],
    { name: 'v' },
  ]) {
    assert.throws(
      () => checkRecord(anything({ value: 'v', headers: [pair] }), RULES),
      rejection('INVALID_RECORD', /header must be a pair/),
      String(pair),
    );
  }
});

test('timestamps are whole milliseconds', () => {
  for (const timestamp of [1.5, NaN, Infinity, '5', null, new Date(), 5n, 2 ** 53]) {
    assert.throws(
      () => checkRecord(anything({ value: 'v', timestamp }), RULES),
      rejection('INVALID_RECORD', /timestamp must be a whole number of milliseconds/),
      String(timestamp),
    );
  }
});

test('a record alone in its batch may take exactly max.message.bytes', () => {
  // 61 bytes of batch header; body length 2, attributes and deltas 3, key -1, value length 2, headers 1.
  const capacity = MAX_BYTES - 61 - 2 - 3 - 1 - 2 - 1;
  checkRecord({ value: new Uint8Array(capacity) }, RULES);
  checkRecord({ value: 'x'.repeat(capacity) }, RULES);
  checkRecord({ value: 'ß'.repeat(capacity / 2) }, RULES);
  for (const value of [
    new Uint8Array(capacity + 1),
    'x'.repeat(capacity + 1),
    `x${'ß'.repeat(capacity / 2)}`,
  ]) {
    assert.throws(() => checkRecord({ value }, RULES), rejection('MESSAGE_TOO_LARGE', /1001 bytes.*1000/));
  }
  checkRecord({ key: new Uint8Array(capacity - 10), value: new Uint8Array(9) }, RULES);
});

test('the check agrees with the writer on what fits an empty batch', () => {
  const data = fc.option(
    fc.oneof(fc.string({ unit: fc.codePoint, maxLength: 200 }), fc.uint8Array({ maxLength: 200 })),
    { nil: null },
  );
  const record = fc.record({
    key: data,
    value: data,
    headers: fc.array(fc.tuple(fc.string({ unit: fc.codePoint, maxLength: 20 }), data), { maxLength: 5 }),
  });
  fc.assert(
    fc.property(record, fc.integer({ min: 128, max: 700 }), ({ key, value, headers }, maxBytes) => {
      const fits = new BatchWriter(maxBytes).tryAppend(1_700_000_000_000, key, value, headers);
      const rules = { ...RULES, maxBytes };
      if (fits) checkRecord({ key, value, headers }, rules);
      else assert.throws(() => checkRecord({ key, value, headers }, rules), rejection('MESSAGE_TOO_LARGE'));
    }),
    { numRuns: isQuick ? 100 : 1_000 },
  );
});

test('a compacted topic takes only records with a key, which may be empty', () => {
  const rules = { ...RULES, needsKey: true };
  for (const key of [undefined, null]) {
    assert.throws(() => checkRecord({ key, value: 'v' }, rules), rejection('INVALID_RECORD', /needs a key/));
  }
  checkRecord({ key: '', value: 'v' }, rules);
  checkRecord({ key: new Uint8Array(), value: null }, rules);
});

test('the error for a large record names max.message.bytes only if raising it would help', () => {
  const check = (bytes: number) => () => checkRecord({ value: new Uint8Array(bytes) }, RULES);
  assert.throws(check(2_000), rejection('MESSAGE_TOO_LARGE', /max\.message\.bytes/));
  assert.throws(check(MAX_MESSAGE_BYTES), rejection('MESSAGE_TOO_LARGE', /^(?!.*max\.message\.bytes)/));
});

test.run();
