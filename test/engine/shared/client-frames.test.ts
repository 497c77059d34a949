import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  ChannelReader,
  ChannelWriter,
  channelBytes,
  clearChannel,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import type { ErrorCode } from '../../../src/engine/common/errors.ts';
import type { Isolation } from '../../../src/engine/common/types.ts';
import { Arena } from '../../../src/engine/shared/arena.ts';
import {
  channelsOf,
  correlationOf,
  decodeFetch,
  decodeFetchResponse,
  decodeListOffsets,
  decodeListOffsetsResponse,
  decodeProduce,
  decodeProduceResponse,
  encodeFetch,
  encodeFetchResponse,
  encodeListOffsets,
  encodeListOffsetsResponse,
  encodeProduce,
  encodeProduceResponse,
  FETCH_BYTES,
  fetchHeaderBytes,
  LIST_OFFSETS_BYTES,
  LIST_OFFSETS_RESPONSE_BYTES,
  PRODUCE_HEADER_BYTES,
  PRODUCE_RESPONSE_BYTES,
  REQUEST_BLOCKED_AT,
  RESPONSE_BLOCKED_AT,
} from '../../../src/engine/shared/client-frames.ts';
import type { InboundBatch } from '../../../src/engine/shared/client-requests.ts';
import * as fc from '../../tools/fast-check.ts';

const arena = new Arena();
const frame = arena.allocate(256);
const CORRELATION = 0x7fff_ffff;
const UNTOUCHED = 0x55;

/** Encodes a frame of so many bytes and decodes it again. Its neighbours must stay as they were. */
function travel<T>(length: number, encode: () => void, decode: () => T): T {
  const { bytes } = arena;
  bytes.fill(UNTOUCHED, frame - 16, frame + 256);
  encode();
  assert.is(correlationOf(arena, frame), CORRELATION);
  assert.ok(bytes.subarray(frame - 16, frame).every((byte) => byte === UNTOUCHED));
  assert.ok(bytes.subarray(frame + length, frame + 256).every((byte) => byte === UNTOUCHED));
  return decode();
}

const id = fc.integer({ min: -1, max: 2 ** 31 - 1 });
/** Offsets and timestamps. */
const wide = fc.oneof(
  fc.integer({ min: -3, max: Number.MAX_SAFE_INTEGER }),
  fc.constantFrom(...[31, 32, 33, 52].flatMap((bits) => [2 ** bits - 1, 2 ** bits, 2 ** bits + 1])),
);
const batch = fc.uint8Array({ maxLength: 100 });
/** Records with the usual prototype, which comparisons look at. */
const PLAIN = { noNullPrototype: true };
const isolation = fc.constantFrom<Isolation>('read_committed', 'read_uncommitted');
const aborted = fc.array(fc.record({ producerId: wide, firstOffset: wide }, PLAIN), { maxLength: 5 });
const error = fc.constantFrom<ErrorCode>('NONE', 'OFFSET_OUT_OF_RANGE', 'KAFKA_STORAGE_ERROR');

test('a produce request and its response arrive as they were sent', () => {
  const sent = fc.record(
    { partitionId: id, epoch: id, acks: fc.integer({ min: -1, max: 1 }), timeoutMs: id },
    PLAIN,
  );
  fc.assert(
    fc.property(sent, batch, (request, bytes) => {
      const into = {} as InboundBatch;
      const length = PRODUCE_HEADER_BYTES + bytes.length;
      travel(
        length,
        () =>
          assert.is(encodeProduce(arena, frame, CORRELATION, request, bytes), frame + PRODUCE_HEADER_BYTES),
        () => decodeProduce(arena, frame, length, into),
      );
      const { bytes: memory, at, length: batchLength, ...header } = into;
      assert.equal(header, request);
      assert.equal(Uint8Array.from(memory.subarray(at, at + batchLength)), bytes);
    }),
  );
  fc.assert(
    fc.property(fc.record({ error, baseOffset: wide }, PLAIN), (response) => {
      const into = { error: 'NONE' as ErrorCode, baseOffset: 0 };
      travel(
        PRODUCE_RESPONSE_BYTES,
        () => encodeProduceResponse(arena, frame, CORRELATION, response.error, response.baseOffset),
        () => decodeProduceResponse(arena, frame, into),
      );
      assert.equal(into, response);
    }),
  );
});

test('a fetch and its response arrive as they were sent', () => {
  const sent = fc.record(
    {
      partitionId: id,
      maxBytes: id,
      waitMs: id,
      offset: wide,
      fromAnyReplica: fc.boolean(),
      epoch: id,
      isolation,
    },
    PLAIN,
  );
  fc.assert(
    fc.property(sent, (request) => {
      const encode = (): void => encodeFetch(arena, frame, CORRELATION, request);
      assert.equal(
        travel(FETCH_BYTES, encode, () => decodeFetch(arena, frame)),
        request,
      );
    }),
  );
  fc.assert(
    fc.property(fc.record({ error, hwm: wide, logStart: wide, aborted }, PLAIN), batch, (response, bytes) => {
      const from = Math.min(3, bytes.length);
      const length = fetchHeaderBytes(response) + bytes.length - from;
      const {
        bytes: memory,
        from: begin,
        to,
        ...header
      } = travel(
        length,
        () => encodeFetchResponse(arena, frame, CORRELATION, { ...response, bytes, from, to: bytes.length }),
        () => decodeFetchResponse(arena, frame, length),
      );
      assert.equal(header, response);
      assert.equal(Uint8Array.from(memory.subarray(begin, to)), bytes.slice(from));
    }),
  );
});

test('a lookup of offsets and its response arrive as they were sent', () => {
  const sent = fc.record(
    { partitionId: id, timestamp: wide, fromAnyReplica: fc.boolean(), epoch: id, isolation },
    PLAIN,
  );
  fc.assert(
    fc.property(sent, (request) => {
      const encode = (): void => encodeListOffsets(arena, frame, CORRELATION, request);
      assert.equal(
        travel(LIST_OFFSETS_BYTES, encode, () => decodeListOffsets(arena, frame)),
        request,
      );
    }),
  );
  fc.assert(
    fc.property(fc.record({ error, offset: wide, timestamp: wide, hwm: wide }, PLAIN), (response) => {
      const encode = (): void => encodeListOffsetsResponse(arena, frame, CORRELATION, response);
      const decoded = travel(LIST_OFFSETS_RESPONSE_BYTES, encode, () =>
        decodeListOffsetsResponse(arena, frame),
      );
      assert.equal(decoded, response);
    }),
  );
});

test("a link's flags and channels do not overlap, and end where the link says", () => {
  const addresses = {
    link: 256,
    requestCapacity: 4096,
    responseCapacity: 8192,
    clientBell: 0,
    brokerBell: 128,
  };
  const { request, response, end } = channelsOf(addresses);
  const stretches = [
    [256 + REQUEST_BLOCKED_AT, 256 + REQUEST_BLOCKED_AT + 4],
    [256 + RESPONSE_BLOCKED_AT, 256 + RESPONSE_BLOCKED_AT + 4],
    [request, request + channelBytes(4096)],
    [response, response + channelBytes(8192)],
  ];
  for (let n = 1; n < stretches.length; n++) assert.ok(stretches[n - 1][1] <= stretches[n][0]);
  assert.is(stretches[3][1], end);
  const buffer = new SharedArrayBuffer(end);
  for (const [at, capacity] of [
    [request, 4096],
    [response, 8192],
  ]) {
    clearChannel(buffer, at, capacity);
    new ChannelWriter(buffer, at, capacity);
    new ChannelReader(buffer, at, capacity);
  }
});

test.run();
