import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Reader } from '../../../../src/rpc/protocol/schema/reader.ts';
import type { Field, Fields } from '../../../../src/rpc/protocol/schema/types.ts';
import { Writer } from '../../../../src/rpc/protocol/schema/writer.ts';
import * as fc from '../../../tools/fast-check.ts';
import { isQuick } from '../../../tools/quick.ts';
import { schemas, versionsOf } from '../wire-fixtures.ts';

const RUNS_PER_VERSION = isQuick ? 4 : 40;

const bytes = fc.uint8Array({ maxLength: 20 }).map((array) => Buffer.from(array));
const text = fc.string({ unit: fc.codePoint, maxLength: 20 });

const primitives: Readonly<Record<string, fc.Arbitrary<unknown>>> = {
  bool: fc.boolean(),
  int8: fc.integer({ min: -(2 ** 7), max: 2 ** 7 - 1 }),
  int16: fc.integer({ min: -(2 ** 15), max: 2 ** 15 - 1 }),
  uint16: fc.integer({ min: 0, max: 2 ** 16 - 1 }),
  int32: fc.integer(),
  int64: fc.maxSafeInteger(),
  uuid: fc
    .uint8Array({ minLength: 16, maxLength: 16 })
    .map((array) => Buffer.from(array).toString('base64url')),
  string: text,
  bytes,
  records: bytes,
};

function anyValue({ type, fields, nullableFrom }: Field<unknown>, version: number): fc.Arbitrary<unknown> {
  const element = fields === undefined ? primitives[type.replace('[]', '')] : anyMessage(fields, version);
  const value = type.startsWith('[]') ? fc.array(element, { maxLength: 3 }) : element;
  return nullableFrom !== undefined && version >= nullableFrom ? fc.option(value) : value;
}

/** Any message of a version, with the defaults of the fields that the version lacks. */
function anyMessage(fields: Fields, version: number): fc.Arbitrary<Record<string, unknown>> {
  const present = ({ from = 0, to = version }: Field<unknown>) => version >= from && version <= to;
  const values = Object.entries(fields).map(([name, field]) => [
    name,
    present(field) ? anyValue(field, version) : fc.constant(field.default),
  ]);
  return fc.record(Object.fromEntries(values), { noNullPrototype: true });
}

test('every message of every version is decoded to what was encoded', () => {
  for (const [name, schema] of schemas) {
    for (const version of versionsOf(schema)) {
      const roundTrip = (message: Record<string, unknown>) => {
        const writer = new Writer();
        schema.write(writer, message, version);
        const reader = new Reader(writer.written);
        assert.equal(schema.read(reader, version), message, `${name} version ${version}`);
        assert.is(reader.remaining, 0);
      };
      fc.assert(fc.property(anyMessage(schema.fields, version), roundTrip), { numRuns: RUNS_PER_VERSION });
    }
  }
});

test('an empty object is encoded with the defaults of all fields', () => {
  for (const [name, schema] of schemas) {
    for (const version of versionsOf(schema)) {
      const writer = new Writer();
      schema.write(writer, {}, version);
      const decoded = schema.read(new Reader(writer.written), version);
      for (const [field, { default: initial }] of Object.entries<Field<unknown>>(schema.fields)) {
        // Versions without null have an empty string in its place.
        const expected = initial === null && decoded[field] === '' ? '' : initial;
        assert.equal(decoded[field], expected, `${field} of ${name} version ${version}`);
      }
    }
  }
});

test.run();
