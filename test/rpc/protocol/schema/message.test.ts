import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  array,
  int8,
  int32,
  nullableArray,
  nullableString,
  string,
  struct,
} from '../../../../src/rpc/protocol/schema/fields.ts';
import { Schema, VersionedSchema } from '../../../../src/rpc/protocol/schema/message.ts';
import { MalformedMessageError, Reader } from '../../../../src/rpc/protocol/schema/reader.ts';
import { Writer } from '../../../../src/rpc/protocol/schema/writer.ts';

/** Version 0 has strings alone, version 1 may have null, and version 2 is flexible. */
const schema = new Schema(
  {
    name: string(),
    note: nullableString({ nullableFrom: 1 }),
    marks: nullableArray(int8(), { nullableFrom: 1, default: [] }),
    leader: struct({ id: int32({ default: -1 }), hosts: array(string()) }, { from: 2, tag: 3 }),
    size: int32({ from: 2, tag: 1 }),
  },
  { versions: [0, 2], flexibleFrom: 2 },
);

function encode(value: Parameters<typeof schema.write>[1], version: number): string {
  const writer = new Writer();
  schema.write(writer, value, version);
  return writer.written.toString('hex');
}

const decode = (hex: string, version: number) => schema.read(Reader.of(Buffer.from(hex, 'hex')), version);

test('a string is empty where its version does not allow null, and an array has to be given', () => {
  assert.is(encode({ name: 'a', note: null }, 0), '000161' + '0000' + '00000000');
  assert.is(encode({ name: 'a', note: null }, 1), '000161' + 'ffff' + '00000000');
  assert.throws(() => encode({ name: 'a', marks: null }, 0), /is null/);
});

test('null is malformed where the version needs a value', () => {
  assert.is(decode('000161' + 'ffff' + 'ffffffff', 1).note, null);
  assert.throws(
    () => decode('000161' + 'ffff' + '00000000', 0),
    (error: unknown) => error instanceof MalformedMessageError,
  );
});

test('tagged fields are in the order of their tags, and left out where they have their defaults', () => {
  const plain = '0261' + '00' + '01';
  assert.is(encode({ name: 'a' }, 2), `${plain}00`);
  assert.is(encode({ name: 'a', size: 0, leader: { id: -1, hosts: [] } }, 2), `${plain}00`);
  const tagged = '02' + '0104' + '00000007' + '0306' + '00000005' + '01' + '00';
  assert.is(encode({ name: 'a', size: 7, leader: { id: 5 } }, 2), plain + tagged);
  assert.equal(decode(plain + tagged, 2).leader, { id: 5, hosts: [] });
});

test('tags of newer versions are passed over', () => {
  const message = decode('0261' + '00' + '01' + '02' + '0104' + '00000007' + '0903' + 'aabbcc', 2);
  assert.equal(message, { name: 'a', note: null, marks: [], leader: { id: -1, hosts: [] }, size: 7 });
});

test('a tagged field that does not fill its size is malformed', () => {
  for (const size of ['03', '05']) {
    const bytes = `026100010101${size}0000000700`;
    assert.throws(
      () => decode(bytes, 2),
      (error: unknown) => error instanceof MalformedMessageError,
    );
  }
});

test('messages that lack a field cannot change its default for each other', () => {
  const message = decode('000161' + '0000' + '00000000', 0);
  assert.throws(() => {
    message.leader.id = 4;
  }, TypeError);
});

test('a version that is not declared is rejected', () => {
  assert.throws(() => encode({ name: 'a' }, 3), RangeError);
  assert.throws(() => decode('000161', -1), RangeError);
});

test('a stored message of a newer version is read as the newest one that is known', () => {
  const stored = new VersionedSchema(
    { name: string(), size: int32({ from: 1 }) },
    { versions: [0, 1], written: 0 },
  );
  assert.is(stored.encode({ name: 'a', size: 7 }).toString('hex'), '0000' + '000161');
  assert.equal(stored.decode(Buffer.from('0005' + '000161' + '00000007' + 'ffff', 'hex')), {
    name: 'a',
    size: 7,
  });
  for (const bytes of ['', '00', 'ffff000161']) {
    assert.throws(
      () => stored.decode(Buffer.from(bytes, 'hex')),
      (error: unknown) => error instanceof MalformedMessageError,
    );
  }
});

test.run();
