// only in test:all: it mutates every message many times
// Whatever bytes arrive: a message comes out, or MalformedMessageError.
// time limit: 120 s
// own process: it measures the memory of all buffers
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MalformedMessageError, Reader } from '../../../../src/rpc/protocol/schema/reader.ts';
import { Writer } from '../../../../src/rpc/protocol/schema/writer.ts';
import { type Random, seededRandom } from '../../../engine/log/seeded-random.ts';
import {
  type AnySchema,
  type EncodedMessage,
  JAVA_CLIENTS,
  readVectors,
  schemaOf,
  schemas,
  versionsOf,
} from '../wire-fixtures.ts';

const SEED = 20_261_218;
const MUTATIONS_PER_MESSAGE = 100;
const NOISE_PER_VERSION = 100;
const SURROUNDING_BYTES = 64;
/** Far below the gigabytes that lengths claim here, and above what the runner itself needs. */
const MAX_ALLOCATED_BYTES = 64 * 1024 * 1024;

interface Message {
  readonly what: string;
  readonly schema: AnySchema;
  readonly version: number;
  readonly bytes: Buffer;
}

const messages: readonly Message[] = JAVA_CLIENTS.flatMap((file) => readVectors<EncodedMessage[]>(file)).map(
  ({ message, version, bytes }) => ({
    what: `${message} version ${version}`,
    schema: schemaOf(message),
    version,
    bytes: Buffer.from(bytes, 'base64'),
  }),
);

/** The message, or undefined if the bytes are malformed. Every other error reaches the test. */
function decode(reader: Reader, { schema, version }: Pick<Message, 'schema' | 'version'>): unknown {
  try {
    const message = schema.read(reader, version);
    assert.ok(reader.at <= reader.bytes.length, 'the reader stays within the frame');
    return message;
  } catch (error) {
    if (error instanceof MalformedMessageError) return undefined;
    throw error;
  }
}

/** Decodes the frame between different surroundings: a difference would show that bytes beyond the frame were read. */
function decodeWithin(bytes: Uint8Array, message: Pick<Message, 'schema' | 'version'>): unknown {
  const [one, other] = [0x00, 0x81].map((surrounding) => {
    const memory = Buffer.alloc(bytes.length + 2 * SURROUNDING_BYTES, surrounding);
    memory.set(bytes, SURROUNDING_BYTES);
    return decode(new Reader(memory.subarray(SURROUNDING_BYTES, SURROUNDING_BYTES + bytes.length)), message);
  });
  assert.equal(one, other, 'what lies beyond the frame makes no difference');
  return one;
}

/** A broker stores and sends back what clients sent, so each decoded message has to be fit for encoding. */
function checkEncodable(value: unknown, { schema, version }: Pick<Message, 'schema' | 'version'>): void {
  const writer = new Writer();
  schema.write(writer, value as object, version);
  assert.equal(schema.read(new Reader(writer.written), version), value);
}

test('a message that ends early is malformed, wherever it ends', () => {
  for (const message of messages) {
    for (let length = 0; length < message.bytes.length; length++) {
      const value = decodeWithin(message.bytes.subarray(0, length), message);
      assert.is(value, undefined, `${message.what}, cut after ${length} bytes`);
    }
  }
});

test('a length that claims gigabytes is malformed, and allocates nothing', () => {
  let rejected = 0;
  for (const message of messages) {
    const { schema, version, bytes, what } = message;
    // Flexible versions have lengths of one byte here, and older ones lengths of two or four.
    const [claim, lengthBytes] = version >= schema.flexibleFrom ? ['ffffffff07', 1] : ['7fffffff', 4];
    for (let at = 0; at < bytes.length; at++) {
      const parts = [bytes.subarray(0, at), Buffer.from(claim, 'hex'), bytes.subarray(at + lengthBytes)];
      if (decode(Reader.of(Buffer.concat(parts)), message) === undefined) rejected++;
    }
    assert.ok(process.memoryUsage().arrayBuffers < MAX_ALLOCATED_BYTES, what);
  }
  assert.ok(rejected > messages.length, `${rejected} lengths were rejected`);
});

const mutators: readonly ((bytes: Buffer, at: number, random: Random) => Buffer)[] = [
  (bytes, at, random) => {
    bytes[at] ^= 1 << random(8);
    return bytes;
  },
  (bytes, at, random) =>
    bytes.fill([0x00, 0x01, 0x7f, 0x80, 0xff][random(5)], at, Math.min(at + 1 + random(8), bytes.length)),
  (bytes, at, random) => bytes.copyWithin(at, random(bytes.length), random(bytes.length)),
  (bytes, at, random) => Buffer.concat([bytes.subarray(0, at), bytes.subarray(random(bytes.length))]),
];

test('a corrupt message is malformed, or decodes to a value that can be encoded', () => {
  const random = seededRandom(SEED);
  let decoded = 0;
  for (const message of messages.filter(({ bytes }) => bytes.length > 0)) {
    for (let n = 0; n < MUTATIONS_PER_MESSAGE; n++) {
      const copy = Buffer.from(message.bytes);
      const corrupted = mutators[random(mutators.length)](copy, random(copy.length), random);
      const value = decodeWithin(corrupted, message);
      if (value === undefined) continue;
      checkEncodable(value, message);
      decoded++;
    }
  }
  assert.ok(decoded > messages.length, `${decoded} corrupt messages were decoded`);
});

test('noise is malformed, or decodes to a value that can be encoded', () => {
  const random = seededRandom(SEED);
  for (const schema of schemas.values()) {
    for (const version of versionsOf(schema)) {
      for (let n = 0; n < NOISE_PER_VERSION; n++) {
        // Small numbers are plausible lengths, and get deeper into the message.
        const below = n % 2 === 0 ? 256 : 4;
        const noise = Buffer.from(Array.from({ length: random(200) }, () => random(below)));
        const value = decodeWithin(noise, { schema, version });
        if (value !== undefined) checkEncodable(value, { schema, version });
      }
    }
  }
});

test.run();
