import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { decodeRecord, encodeRecord } from '../../src/cli/records.ts';

const decode = (line: string, keepsPartition?: boolean) => decodeRecord(Buffer.from(line), keepsPartition);

test('what consume prints can be produced again', () => {
  const headers = [['trace', Buffer.from('1')]] as const;
  const place = { topic: 't', partition: 0, offset: 7, timestamp: 5 };
  const record = { ...place, key: null, value: Buffer.of(0xff), headers };
  assert.equal(decode(JSON.stringify(encodeRecord(record))), {
    key: null,
    value: Buffer.of(0xff),
    headers: [['trace', '1']],
    timestamp: 5,
  });
});

test('an object that is no record is rejected, instead of an empty record being written', () => {
  assert.throws(() => decode('{"to":"ada"}'), /no field 'to'/);
  assert.throws(() => decode('{"valeu":"ada"}'), /Did you mean 'value'/);
  assert.throws(() => decode('{"topic":"t"}'), /neither/);
  assert.throws(() => decode('[1]'), /must be an object/);
});

test('the partition of a line is used only on request, and one that consume has not printed is never ignored', () => {
  const consumed = '{"topic":"t","partition":2,"offset":7,"value":"v"}';
  const written = '{"partition":2,"value":"v"}';
  assert.equal(decode(consumed), { value: 'v' });
  assert.throws(() => decode(written), /--keep-partitions/);
  for (const line of [consumed, written]) assert.equal(decode(line, true), { partition: 2, value: 'v' });
});

test.run();
