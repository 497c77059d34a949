import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_TCP_RESPONSE_BYTES } from '../../../../src/rpc/limits.ts';
import { string } from '../../../../src/rpc/protocol/schema/fields.ts';
import {
  MAX_STRING_BYTES,
  MalformedMessageError,
  Reader,
} from '../../../../src/rpc/protocol/schema/reader.ts';
import { ResponseWriter, Writer } from '../../../../src/rpc/protocol/schema/writer.ts';

const isMalformed = (error: unknown) => error instanceof MalformedMessageError;

test('64-bit integers are exact up to 2^53, and the largest ones are rounded and stay encodable', () => {
  const rows: [number, string][] = [
    [0, '0000000000000000'],
    [-1, 'ffffffffffffffff'],
    [2 ** 32, '0000000100000000'],
    [-(2 ** 32) - 1, 'fffffffeffffffff'],
    [Number.MAX_SAFE_INTEGER, '001fffffffffffff'],
    [Number.MIN_SAFE_INTEGER, 'ffe0000000000001'],
    [2 ** 63, '7fffffffffffffff'],
    [-(2 ** 63), '8000000000000000'],
  ];
  for (const [value, hex] of rows) {
    const writer = new Writer();
    writer.int64(value);
    assert.is(writer.written.toString('hex'), hex);
    assert.is(new Reader(writer.written).int64(), value);
  }
});

test('varints take a byte for every seven bits', () => {
  const rows: [number, string][] = [
    [0, '00'],
    [127, '7f'],
    [128, '8001'],
    [16_384, '808001'],
    [2 ** 31 - 1, 'ffffffff07'],
  ];
  for (const [value, hex] of rows) {
    const writer = new Writer();
    writer.varint(value);
    assert.is(writer.written.toString('hex'), hex);
    assert.is(new Reader(writer.written).varint(), value);
  }
  assert.throws(() => Reader.of(Buffer.from('808080808001', 'hex')).varint(), isMalformed);
});

test('what was written stays in place while the buffer grows', () => {
  const writer = new Writer(1);
  const at = writer.reserve(4);
  const before = writer.written;
  writer.raw(Buffer.alloc(1000, 7));
  writer.written.writeInt32BE(writer.length - 4, at);
  assert.is(before.length, 4);
  assert.equal(writer.written, Buffer.concat([Buffer.from('000003e8', 'hex'), Buffer.alloc(1000, 7)]));
});

test('an id that is not 16 bytes long is rejected', () => {
  for (const id of ['', 'AAAA', 'A'.repeat(23), '*'.repeat(22)]) {
    assert.throws(() => new Writer().uuid(id), /is not an id/);
  }
});

test('a message is rejected before it takes more memory than a client would accept', () => {
  const writer = new Writer();
  writer.reserve(MAX_TCP_RESPONSE_BYTES);
  assert.throws(() => writer.reserve(1), /longer/);
  // Nothing touches the pages of these bytes.
  const half = new Uint8Array(MAX_TCP_RESPONSE_BYTES / 2 + 1);
  const response = new ResponseWriter();
  response.raw(half);
  assert.throws(() => response.raw(half), /longer/);
});

test('a string has at most the bytes that older versions can count', () => {
  for (const isFlexible of [false, true]) {
    const codec = string().codec(0, isFlexible, false);
    const writer = new Writer();
    codec.write(writer, 'é'.repeat(MAX_STRING_BYTES >> 1));
    assert.is(codec.read(new Reader(writer.written))?.length, MAX_STRING_BYTES >> 1);
    assert.throws(() => codec.write(new Writer(), 'é'.repeat((MAX_STRING_BYTES >> 1) + 1)), /32767/);
  }
  const tooLong = new Writer();
  tooLong.varint(MAX_STRING_BYTES + 2);
  tooLong.raw(Buffer.alloc(MAX_STRING_BYTES + 1, 'a'));
  assert.throws(() => string().codec(0, true, false).read(new Reader(tooLong.written)), isMalformed);
});

test('a string field rejects values of other types', () => {
  for (const value of [5, true, {}, ['a'], undefined])
    assert.throws(
      () =>
        string()
          .codec(0, true, false)
          .write(new Writer(), value as never),
      (error: unknown) => error instanceof TypeError,
    );
});

test('a string is malformed if its replaced bytes make it too long to be encoded again', () => {
  const codec = string().codec(0, false, false);
  const stringOf = (length: number) => {
    const writer = new Writer();
    writer.int16(length);
    writer.raw(Buffer.alloc(length, 0xff));
    return new Reader(writer.written);
  };
  assert.is(codec.read(stringOf(3)), '\ufffd'.repeat(3));
  assert.throws(() => codec.read(stringOf(20_000)), isMalformed);
});

test.run();
