// Invalid requests of clients: each gets Kafka's error and is counted, and nothing is appended.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32cByTable } from '../../../native-free/crc32c/index.ts';
import { ChannelReader, ChannelWriter } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { ClientLink } from '../../../src/engine/broker/client-link.ts';
import type { ErrorCode } from '../../../src/engine/common/errors.ts';
import { CRC_FROM, writeCrc } from '../../../src/engine/log/batch/record-batch.ts';
import {
  channelsOf,
  decodeProduceResponse,
  encodeFetch,
  encodeProduce,
  FETCH_BYTES,
  LIST_OFFSETS_BYTES,
  PRODUCE_HEADER_BYTES,
  REQUEST_FETCH,
  REQUEST_LIST_OFFSETS,
  REQUEST_PRODUCE,
  RESPONSE_FETCH,
} from '../../../src/engine/shared/client-frames.ts';
import { MemoryPipe } from '../../../src/engine/shared/frame-pipe.ts';
import { encodeBatch } from '../log/batch/record-batch-fixtures.ts';
import { type Brokers, withBrokers } from './broker-fixtures.ts';

const EPOCH = 3;
const CAPACITY = 1 << 17;
const BELL_BYTES = 128;

interface Sent {
  readonly epoch?: number;
  readonly acks?: number;
  readonly partition?: number;
}

/** A client that can write anything into its channel to a broker. */
class RawClient {
  readonly #brokers: Brokers;
  readonly #requests: ChannelWriter;
  readonly #responses: ChannelReader;

  constructor(brokers: Brokers, broker = 1, client = 7) {
    this.#brokers = brokers;
    const { arena } = brokers;
    const shape = { requestCapacity: CAPACITY, responseCapacity: CAPACITY, link: 0 };
    const bells = { clientBell: arena.allocate(BELL_BYTES), brokerBell: arena.allocate(BELL_BYTES) };
    const { end } = channelsOf({ ...shape, ...bells });
    const addresses = { ...shape, ...bells, link: arena.allocate(end) };
    const { request, response } = channelsOf(addresses);
    const { buffer } = arena.int32;
    this.#requests = new ChannelWriter(buffer as SharedArrayBuffer, request, CAPACITY);
    this.#responses = new ChannelReader(buffer as SharedArrayBuffer, response, CAPACITY);
    const host = brokers.get(broker);
    host.attach(new ClientLink(host, client, new MemoryPipe(host.arena, addresses, 'broker')));
  }

  produce(batch: Uint8Array, { epoch = EPOCH, acks = 1, partition = 0 }: Sent = {}): ErrorCode {
    const at = this.#requests.reserve(PRODUCE_HEADER_BYTES + batch.length, REQUEST_PRODUCE);
    const request = { partitionId: partition, epoch, acks, timeoutMs: 60_000 };
    encodeProduce(this.#brokers.arena, at, 1, request, batch);
    return this.#ask();
  }

  fetch(offset: number, { epoch = EPOCH, fromAnyReplica = false, partition = 0 } = {}): ErrorCode {
    const at = this.#requests.reserve(FETCH_BYTES, REQUEST_FETCH);
    const place = { partitionId: partition, offset, fromAnyReplica, epoch };
    const request = { ...place, maxBytes: 1_000, waitMs: 0, isolation: 'read_committed' as const };
    encodeFetch(this.#brokers.arena, at, 1, request);
    return this.#ask();
  }

  /** Sends a frame of zeros, which may claim another length than it has. */
  sendRaw(kind: number, length: number, claimedLength = length): void {
    const at = this.#requests.reserve(length, kind);
    this.#requests.commit();
    this.#brokers.arena.int32[at / 4 - 2] = claimedLength;
    this.#requests.publish();
  }

  get hasResponse(): boolean {
    return this.#responses.hasWork();
  }

  #ask(): ErrorCode {
    this.#requests.commit();
    this.#requests.publish();
    for (const id of [1, 2]) this.#brokers.get(id).runOnce();
    if (!this.#responses.next()) throw new Error('the broker has not responded');
    // All responses have their error in the same place.
    const response = { error: 'NONE' as ErrorCode, baseOffset: 0 };
    decodeProduceResponse(this.#brokers.arena, this.#responses.offset, response);
    this.#responses.release();
    return response.error;
  }
}

const valid = encodeBatch([{ value: Buffer.from('one') }, { value: Buffer.from('two') }]);

function changed(change: (batch: Uint8Array) => void, isSealed = true): Uint8Array {
  const batch = valid.slice();
  change(batch);
  if (isSealed) writeCrc(batch, 0, crc32cByTable(batch.subarray(CRC_FROM)));
  return batch;
}

const badBatches: Record<string, readonly [Uint8Array, ErrorCode]> = {
  'a wrong checksum': [changed((batch) => batch.fill(0xff, batch.length - 4), false), 'CORRUPT_MESSAGE'],
  'a length that is not its own': [changed((batch) => batch.fill(0x7f, 10, 12)), 'CORRUPT_MESSAGE'],
  'a header alone': [valid.slice(0, 40), 'CORRUPT_MESSAGE'],
  'nothing at all': [valid.slice(0, 0), 'CORRUPT_MESSAGE'],
  'one record too many': [changed((batch) => batch.fill(3, 60, 61)), 'INVALID_RECORD'],
  'records without end': [changed((batch) => batch.fill(0x7f, 57, 61)), 'INVALID_RECORD'],
  'more offsets than records': [changed((batch) => batch.fill(9, 26, 27)), 'INVALID_RECORD'],
  'an old format': [changed((batch) => batch.fill(1, 16, 17)), 'CORRUPT_MESSAGE'],
  'too many bytes': [encodeBatch([{ value: new Uint8Array(3_000) }]), 'MESSAGE_TOO_LARGE'],
};

test('an invalid batch is rejected and counted, and neither appended nor published', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition({ 'max.message.bytes': 2_000 });
    const client = new RawClient(brokers);
    assert.is(client.produce(valid), 'NONE');
    const { position } = brokers.get(1).ring;
    for (const [name, [batch, code]] of Object.entries(badBatches))
      assert.is(client.produce(batch), code, name);
    assert.is(client.produce(valid, { epoch: EPOCH - 1 }), 'FENCED_LEADER_EPOCH');
    assert.is(client.produce(valid, { epoch: EPOCH + 1 }), 'UNKNOWN_LEADER_EPOCH');
    assert.is(client.produce(valid, { acks: 2 }), 'INVALID_REQUIRED_ACKS');
    assert.is(client.produce(valid, { partition: -1 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    for (const elsewhere of [1, 2 ** 30])
      assert.is(client.produce(valid, { partition: elsewhere }), 'NOT_LEADER_OR_FOLLOWER');
    assert.is(brokers.counters(1).batchesRejected, Object.keys(badBatches).length + 6);
    assert.is(brokers.counters(1).requestsFenced, 4);
    assert.is(brokers.counters(1).batchesAppended, 1);
    assert.is(brokers.get(1).ring.position, position);
    for (const id of [1, 2]) assert.is(brokers.replica(id, partition).log.leo, 2);
    // A valid batch is still accepted.
    assert.is(client.produce(valid), 'NONE');
    brokers.get(2).runOnce();
    assert.ok(brokers.isEqual(partition));
    assert.is(brokers.replica(2, partition).log.leo, 4);
  }));

test('a follower rejects batches, and reads that want the leader', () =>
  withBrokers({}, (brokers) => {
    brokers.addPartition();
    const client = new RawClient(brokers, 2);
    assert.is(client.produce(valid), 'NOT_LEADER_OR_FOLLOWER');
    assert.is(client.fetch(0), 'NOT_LEADER_OR_FOLLOWER');
    assert.is(client.fetch(0, { fromAnyReplica: true }), 'NONE');
    assert.is(client.fetch(0, { fromAnyReplica: true, epoch: EPOCH + 1 }), 'UNKNOWN_LEADER_EPOCH');
    assert.is(brokers.counters(2).batchesRejected, 1);
    assert.is(brokers.counters(2).readsRejected, 2);
    assert.is(brokers.counters(2).requestsFenced, 3);
    assert.is(brokers.replica(2, 0).log.leo, 0);
  }));

test('batches that break the sequence of their producer are rejected, and have a counter of their own', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition();
    const client = new RawClient(brokers);
    const batch = (...producer: [number, number, number]): Uint8Array =>
      encodeBatch([{ value: Buffer.from('one') }], { producer });
    assert.is(client.produce(batch(9, 1, 0)), 'NONE');
    assert.is(client.produce(batch(9, 1, 5)), 'OUT_OF_ORDER_SEQUENCE_NUMBER');
    assert.is(client.produce(batch(9, 0, 1)), 'INVALID_PRODUCER_EPOCH');
    assert.is(client.produce(batch(10, 0, 5)), 'UNKNOWN_PRODUCER_ID');
    assert.is(client.produce(batch(9, 1, 0)), 'NONE');
    assert.is(client.produce(badBatches['a wrong checksum'][0]), 'CORRUPT_MESSAGE');
    assert.is(brokers.counters(1).sequencesRejected, 3);
    assert.is(brokers.counters(1).batchesRejected, 4);
    assert.is(brokers.counters(1).duplicateBatches, 1);
    assert.is(brokers.replica(1, partition).log.leo, 1);
  }));

test('reads outside of the log, or in another leader epoch, are rejected and counted', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 5);
    await brokers.settle();
    const client = new RawClient(brokers);
    assert.is(client.fetch(5), 'NONE');
    for (const offset of [-1, 6, 2 ** 52]) assert.is(client.fetch(offset), 'OFFSET_OUT_OF_RANGE');
    assert.is(client.fetch(0, { epoch: EPOCH - 1 }), 'FENCED_LEADER_EPOCH');
    assert.is(client.fetch(0, { epoch: EPOCH + 1 }), 'UNKNOWN_LEADER_EPOCH');
    assert.is(client.fetch(0, { epoch: -1 }), 'NONE');
    assert.is(client.fetch(0, { partition: 9 }), 'NOT_LEADER_OR_FOLLOWER');
    assert.is(brokers.counters(1).readsRejected, 6);
    assert.is(brokers.counters(1).requestsFenced, 3);
  }));

/** The kind of a frame, its length, and the length that it claims. */
const garbage: Record<string, readonly [number, number, number?]> = {
  'an unknown kind': [99, 32],
  'the kind of a response': [RESPONSE_FETCH, FETCH_BYTES],
  'a batch without a whole header': [REQUEST_PRODUCE, PRODUCE_HEADER_BYTES - 1],
  'a fetch that is too short': [REQUEST_FETCH, FETCH_BYTES - 4],
  'a fetch of no bytes': [REQUEST_FETCH, 0],
  'a search for a time that is too short': [REQUEST_LIST_OFFSETS, LIST_OFFSETS_BYTES - 4],
  'a length beyond the channel': [REQUEST_FETCH, FETCH_BYTES, 0x7fff_ffff],
  'a negative length': [REQUEST_FETCH, FETCH_BYTES, -77],
};

for (const [name, request] of Object.entries(garbage)) {
  test(`a client that sends ${name} loses its link, and the broker goes on serving the others`, () =>
    withBrokers({}, (brokers) => {
      const partition = brokers.addPartition();
      const [bad, good] = [new RawClient(brokers), new RawClient(brokers, 1, 8)];
      assert.is(bad.produce(valid), 'NONE');
      bad.sendRaw(...request);
      const broker = brokers.get(1);
      broker.runOnce();
      assert.is(brokers.counters(1).corruptRequests, 1);
      const disconnections = brokers.notifications.filter(({ type }) => type === 'client-disconnected');
      assert.equal(
        disconnections.map((notification) => (notification as { readonly client: number }).client),
        [7],
      );
      assert.is(broker.hasWork(), false);
      bad.sendRaw(REQUEST_FETCH, FETCH_BYTES);
      broker.runOnce();
      assert.is(bad.hasResponse, false);
      assert.is(good.produce(valid), 'NONE');
      assert.is(brokers.replica(1, partition).log.leo, 4);
    }));
}

test.run();
