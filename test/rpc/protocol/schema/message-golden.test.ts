// Messages as other implementations encode them: ours decodes them to the same values, and encodes these to the same bytes.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Reader } from '../../../../src/rpc/protocol/schema/reader.ts';
import type { Fields } from '../../../../src/rpc/protocol/schema/types.ts';
import { Writer } from '../../../../src/rpc/protocol/schema/writer.ts';
import {
  apis,
  type EncodedMessage,
  JAVA_CLIENTS,
  type Kafkajs,
  readVectors,
  schemaOf,
} from '../wire-fixtures.ts';

type Value = EncodedMessage['value'];

/** A value of a vector, with bytes in place of base64, and with the default of each field that its version lacks. */
function complete(fields: Fields, value: Value): Record<string, unknown> {
  const entries = Object.entries(fields).map(([name, { type, fields: inner, default: initial }]) => {
    const given = value[name];
    if (given === undefined) return [name, initial];
    if (given === null) return [name, null];
    if (type === 'bytes' || type === 'records') return [name, Buffer.from(String(given), 'base64')];
    if (inner === undefined) return [name, given];
    const elements = Array.isArray(given) ? given.map((each) => complete(inner, each)) : undefined;
    return [name, elements ?? complete(inner, given as Value)];
  });
  return Object.fromEntries(entries);
}

function check({ message, version, value, bytes }: EncodedMessage): void {
  const schema = schemaOf(message);
  const what = `${message} version ${version}`;
  const expected = complete(schema.fields, value);
  const reader = Reader.of(Buffer.from(bytes, 'base64'));
  assert.equal(schema.read(reader, version), expected, what);
  assert.is(reader.remaining, 0, `${what}: all bytes are read`);
  const writer = new Writer();
  schema.write(writer, expected, version);
  assert.is(writer.written.toString('base64'), bytes, `${what}: the same bytes`);
}

for (const file of JAVA_CLIENTS) {
  test(`messages have the bytes of ${file}`, () => {
    for (const row of readVectors<EncodedMessage[]>(file)) check(row);
  });
}

test('requests have the bytes that kafkajs gives them', () => {
  for (const row of readVectors<Kafkajs>('kafkajs-2.2.4.json').requests) check(row);
});

test('each API is compared with the Java client in its lowest, highest and first flexible version', () => {
  const rows = JAVA_CLIENTS.flatMap((file) => readVectors<EncodedMessage[]>(file));
  const compared = new Set(rows.map(({ message, version }) => `${message} ${version}`));
  for (const { name, minVersion, maxVersion, flexibleFrom } of apis) {
    for (const version of [minVersion, maxVersion, Math.min(flexibleFrom, maxVersion)]) {
      assert.ok(compared.has(`${name}Request ${version}`), `${name}Request ${version}`);
      assert.ok(compared.has(`${name}Response ${version}`), `${name}Response ${version}`);
    }
  }
});

test.run();
