import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  ChannelWriter,
  channelBytes,
  RingWriter,
  ringBytes,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { RING_HEADER_BYTES } from '../../../src/engine/broker/replication/tail-ring.ts';
import {
  MAX_MESSAGE_BYTES,
  MAX_READ_BYTES,
  REQUEST_CHANNEL_BYTES,
  RESPONSE_CHANNEL_BYTES,
  TAIL_RING_BYTES,
} from '../../../src/engine/common/limits.ts';
import { fetchHeaderBytes, PRODUCE_HEADER_BYTES } from '../../../src/engine/shared/client-frames.ts';

test('the largest batch fits a frame of every channel and ring on its way, headers included', () => {
  const request = new ChannelWriter(
    new SharedArrayBuffer(channelBytes(REQUEST_CHANNEL_BYTES)),
    0,
    REQUEST_CHANNEL_BYTES,
  );
  assert.is.not(request.reserve(PRODUCE_HEADER_BYTES + MAX_MESSAGE_BYTES, 1), -1);
  const response = new ChannelWriter(
    new SharedArrayBuffer(channelBytes(RESPONSE_CHANNEL_BYTES)),
    0,
    RESPONSE_CHANNEL_BYTES,
  );
  assert.is.not(response.reserve(fetchHeaderBytes({ aborted: [] }) + MAX_READ_BYTES, 1), -1);
  const ring = new RingWriter(new SharedArrayBuffer(ringBytes(TAIL_RING_BYTES)), 0, TAIL_RING_BYTES);
  assert.ok(RING_HEADER_BYTES + MAX_MESSAGE_BYTES <= ring.maxMessageBytes);
});

test('a response to a read can hold the largest batch', () => {
  assert.ok(MAX_READ_BYTES >= MAX_MESSAGE_BYTES);
});

test.run();
