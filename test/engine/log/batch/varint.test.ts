import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  VarintReader,
  varintBytes,
  varlongBytes,
  writeVarint,
  writeVarlong,
} from '../../../../src/engine/log/batch/varint.ts';
import * as fc from '../../../tools/fast-check.ts';

/** The definition with BigInt, independent of the code under test. */
function expectedBytes(value: number, bits: bigint): number[] {
  const wide = BigInt(value);
  let zigzag = BigInt.asUintN(Number(bits), (wide << 1n) ^ (wide >> (bits - 1n)));
  const groups: number[] = [];
  while (zigzag >= 0x80n) {
    groups.push(Number(zigzag & 0x7fn) | 0x80);
    zigzag >>= 7n;
  }
  groups.push(Number(zigzag));
  return groups;
}

function checkVarint(value: number): void {
  const bytes = new Uint8Array(8);
  const end = writeVarint(bytes, 1, value);
  const expected = expectedBytes(value, 32n);
  assert.equal([...bytes.subarray(1, end)], expected, `varint ${value}`);
  assert.is(varintBytes(value), expected.length, `varint ${value}`);
  assert.equal([...bytes.subarray(end)], new Array(8 - end).fill(0));
  const reader = new VarintReader(bytes, 1, end);
  assert.is(reader.readVarint(), value);
  assert.is(reader.at, end);
}

function checkVarlong(value: number): void {
  const bytes = new Uint8Array(12);
  const end = writeVarlong(bytes, 1, value);
  const expected = expectedBytes(value, 64n);
  assert.equal([...bytes.subarray(1, end)], expected, `varlong ${value}`);
  assert.is(varlongBytes(value), expected.length, `varlong ${value}`);
  assert.equal([...bytes.subarray(end)], new Array(12 - end).fill(0));
  const reader = new VarintReader(bytes, 1, end);
  assert.is(reader.readVarlong(), value);
  assert.is(reader.at, end);
}

test('integers around every power of two match the definition', () => {
  for (let power = 0; power <= 53; power++) {
    for (const near of [-1, 0, 1]) {
      for (const sign of [-1, 1]) {
        const value = sign * (2 ** power + near);
        if (!Number.isSafeInteger(value)) continue;
        checkVarlong(value + 0);
        if ((value | 0) === value) checkVarint(value + 0);
      }
    }
  }
});

test('any integer can be written and read again', () => {
  fc.assert(fc.property(fc.integer(), checkVarint), { numRuns: 2000 });
  fc.assert(fc.property(fc.maxSafeInteger(), checkVarlong), { numRuns: 2000 });
});

test('a varint of more than 32 bits is rejected', () => {
  const tooWide = Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0x1f);
  assert.throws(() => new VarintReader(tooWide, 0, 5).readVarint(), /does not fit 32 bits/);
  const tooLong = Uint8Array.of(0x80, 0x80, 0x80, 0x80, 0x80, 0x00);
  assert.throws(() => new VarintReader(tooLong, 0, 6).readVarint(), /does not fit 32 bits/);
});

test('a varlong of more than 64 bits is rejected, but the longest valid one is read', () => {
  const smallest = Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01);
  assert.is(new VarintReader(smallest, 0, 10).readVarlong(), -(2 ** 63));
  const tooWide = smallest.slice();
  tooWide[9] = 0x02;
  assert.throws(() => new VarintReader(tooWide, 0, 10).readVarlong(), /does not fit 64 bits/);
  const tooLong = new Uint8Array(20).fill(0x80);
  assert.throws(() => new VarintReader(tooLong, 0, 20).readVarlong(), /does not fit 64 bits/);
});

test('padded integers are read as Java reads them', () => {
  assert.is(new VarintReader(Uint8Array.of(0x82, 0x80, 0x00), 0, 3).readVarint(), 1);
  assert.is(new VarintReader(Uint8Array.of(0x81, 0x80, 0x00), 0, 3).readVarlong(), -1);
});

test('an integer may not extend beyond the given end', () => {
  const bytes = Uint8Array.of(0x80, 0x80, 0x01, 0x01);
  assert.throws(() => new VarintReader(bytes, 0, 2).readVarint(), /middle of a field/);
  assert.throws(() => new VarintReader(bytes, 0, 2).readVarlong(), /middle of a field/);
  assert.throws(() => new VarintReader(bytes, 4, 4).readByte(), /middle of a field/);
});

test.run();
