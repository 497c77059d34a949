// What clients must not send: the broker tells the user once, and goes on serving everybody else.
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32cByTable } from '../../../native-free/crc32c/index.ts';
import { type ErrorCode, errorNumber } from '../../../src/engine/common/errors.ts';
import { BATCH_HEADER_BYTES, CRC_FROM, writeCrc } from '../../../src/engine/log/batch/record-batch.ts';
import { newUuid } from '../../../src/engine/platform/random.ts';
import { offsetCommit } from '../../../src/groups/protocol/groups.ts';
import { Cluster } from '../../../src/index.ts';
import { MAX_REQUEST_BYTES, MAX_REQUEST_ELEMENTS } from '../../../src/kafka/limits.ts';
import { apiVersions } from '../../../src/kafka/protocol/cluster.ts';
import { fetch, produce } from '../../../src/kafka/protocol/records.ts';
import { electLeaders, metadata } from '../../../src/kafka/protocol/topics.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import { addPartitionsToTxn } from '../../../src/transactions/protocol/transactions.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { until } from '../../threads/fixtures.ts';
import { ask, encodeRequest, WireClient } from '../../threads/wire-client.ts';

let cluster: Cluster;
let address: string;
const warnings: string[] = [];
const keep = (warning: Error): unknown => warnings.push(warning.message);

test.before(async () => {
  process.on('warning', keep);
  cluster = await Cluster.start({ durability: 'memory', listen: { port: 0 } });
  await cluster.admin.createTopic('t');
  [address] = cluster.addresses;
});

test.after(async () => {
  process.off('warning', keep);
  await cluster.close();
});

/** Sends bytes, waits for the end of the connection, and returns what arrived before it. */
async function rejected(bytes: Uint8Array): Promise<string> {
  warnings.length = 0;
  const client = await WireClient.connect(address, true);
  client.socket.write(bytes);
  await client.ended;
  return client.text;
}

async function assertOneWarning(about: RegExp): Promise<void> {
  await until('the user is told', () => warnings.length > 0);
  assert.is(warnings.length, 1);
  assert.match(warnings[0], about);
  const other = await WireClient.connect(address);
  assert.is((await other.ask(apiVersions, 0, {})).errorCode, 0);
  await other.close();
}

function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return bytes;
}

test('a frame that is too short or too long ends the connection', async () => {
  await rejected(Buffer.concat([int32(4), Buffer.alloc(4)]));
  await assertOneWarning(/ 4 bytes/);
});

test('the same warning is logged only once a minute', async () => {
  await rejected(int32(MAX_REQUEST_BYTES + 1));
  await rejected(int32(-1));
  assert.equal(warnings, []);
});

test('HTTP gets a response that a browser shows', async () => {
  const response = await rejected(Buffer.from('GET / HTTP/1.1\r\nHost: localhost\r\n\r\n'));
  assert.match(response, /^HTTP\/1.1 400 /);
  assert.match(response, /Kafka/);
  await assertOneWarning(/HTTP/);
});

test('TLS is rejected', async () => {
  await rejected(Buffer.from('16030100c8010000c40303', 'hex'));
  await assertOneWarning(/security.protocol=PLAINTEXT/);
});

test('an unknown API key ends the connection', async () => {
  const request = encodeRequest(apiVersions, 0, {});
  request.writeInt16BE(999, 4);
  await rejected(request);
  await assertOneWarning(/API key 999/);
});

test('an unknown version ends the connection, except that of ApiVersions', async () => {
  const request = encodeRequest(metadata, 12, { topics: [] });
  request.writeInt16BE(99, 6);
  await rejected(request);
  await assertOneWarning(/Metadata in version 99/);
});

test('a request that names too many things ends the connection, before it keeps the broker busy', async () => {
  const topics = Array.from({ length: 2 * MAX_REQUEST_ELEMENTS }, (_, n) => ({ name: `${n}` }));
  await rejected(encodeRequest(metadata, 9, { topics }));
  await assertOneWarning(/1\d{4} are allowed/);
});

test('so does a request with megabytes of tagged fields', async () => {
  const request = encodeRequest(produce, 9, { acks: 1 });
  // The last byte is the number of tagged fields. It becomes 2 ** 21, and each field is two zeros.
  const bytes = Buffer.concat([
    request.subarray(0, -1),
    Buffer.of(0x80, 0x80, 0x80, 1),
    Buffer.alloc(2 ** 22),
  ]);
  bytes.writeInt32BE(bytes.length - 4);
  warnings.length = 0;
  const client = await WireClient.connect(address);
  client.socket.write(bytes);
  await until('the broker has reacted', () => client.socket.closed || client.responded.length > 0);
  assert.equal(client.responded, []);
  await assertOneWarning(/2097152 elements/);
});

test('a client that asks for ApiVersions in a newer version learns which ones there are', async () => {
  const request = encodeRequest(apiVersions, 4, { clientSoftwareName: 'new', clientSoftwareVersion: '9' }, 7);
  request.writeInt16BE(99, 6);
  const client = await WireClient.connect(address, true);
  client.socket.write(request);
  await until('the response is there', () => client.text.length > 10);
  await client.close();
  const response = Buffer.from(client.text, 'latin1');
  assert.is(response.readInt32BE(0), response.length - 4);
  assert.is(response.readInt32BE(4), 7);
  // The response has version 0: the error, and then the keys, each with its lowest and highest version.
  assert.is(response.readInt16BE(8), errorNumber('UNSUPPORTED'));
  assert.is(response.length, 14 + 6 * response.readInt32BE(10));
});

test('a malformed request gets an error where its response has one', async () => {
  const client = await WireClient.connect(address);
  const request = encodeRequest(fetch, 11, { topics: [{ topic: 't', partitions: [{}] }] }, 3);
  // The topics claim to be very many.
  request.writeInt32BE(0x7fffffff, request.indexOf('t\0\0\0\x01', 20) - 6);
  client.socket.write(request);
  await until('it gets a response', () => client.responded.includes(3));
  assert.is((await client.ask(apiVersions, 0, {})).errorCode, 0);
  await client.close();
});

interface Rejection {
  readonly name: string;
  readonly error: ErrorCode;
  corrupt(batch: Buffer): Uint8Array;
}

const rejections: readonly Rejection[] = [
  {
    name: 'a wrong checksum',
    error: 'CORRUPT_MESSAGE',
    corrupt: (batch) => {
      batch[batch.length - 1] ^= 1;
      return batch;
    },
  },
  ...[0, 1].map((format) => ({
    name: `message format ${format}`,
    error: 'UNSUPPORTED_FOR_MESSAGE_FORMAT' as const,
    corrupt: (batch: Buffer) => {
      batch[16] = format;
      return batch;
    },
  })),
  {
    name: 'an unknown codec',
    error: 'UNSUPPORTED_COMPRESSION_TYPE',
    corrupt: () => encodeBatch([{ value: Buffer.from('v') }], { attributes: 7 }),
  },
  { name: 'half a batch', error: 'CORRUPT_MESSAGE', corrupt: (batch) => batch.subarray(0, batch.length / 2) },
  {
    name: 'garbage under a valid checksum',
    error: 'INVALID_RECORD',
    corrupt: (batch) => {
      batch.fill(0xab, BATCH_HEADER_BYTES);
      writeCrc(batch, 0, crc32cByTable(batch.subarray(CRC_FROM)));
      return batch;
    },
  },
  { name: 'two batches', error: 'INVALID_RECORD', corrupt: (batch) => Buffer.concat([batch, batch]) },
  { name: 'no records', error: 'INVALID_RECORD', corrupt: () => Buffer.alloc(0) },
];

for (const { name, error, corrupt } of rejections) {
  test(`${name} is rejected, and the next batch is taken`, async () => {
    const client = await WireClient.connect(address);
    const send = async (records: Uint8Array): Promise<number> => {
      const topicData = [{ name: 't', partitionData: [{ index: 0, records: Buffer.from(records) }] }];
      const { responses } = await client.ask(produce, 9, { acks: -1, timeoutMs: 60_000, topicData });
      return responses[0].partitionResponses[0].errorCode;
    };
    const valid = encodeBatch([{ value: Buffer.from('v') }]);
    assert.is(await send(corrupt(Buffer.from(valid))), errorNumber(error));
    assert.is(await send(valid), 0);
    await client.close();
  });
}

test("Metadata takes an empty name with an id for a lookup by id, as Java's clients mean it", async () => {
  const find = async (topic: { name: string; topicId?: string }) =>
    (await ask(cluster, metadata, { topics: [topic] })).topics[0];
  const named = await find({ name: 't' });
  assert.equal(await find({ name: '', topicId: named.topicId }), named);
  const unknown = await find({ name: '', topicId: newUuid() });
  assert.equal([unknown.name, unknown.errorCode], [null, errorNumber('UNKNOWN_TOPIC_ID')]);
  assert.is((await find({ name: '' })).errorCode, errorNumber('INVALID_TOPIC_EXCEPTION'));
});

test('a request fails as a whole if it lists partitions under a topic name of over 1,000 characters', async () => {
  const requestsWith = (name: string): [Api, number, object][] => [
    [fetch, 11, { topics: [{ topic: name, partitions: [{}] }] }],
    [fetch, 11, { forgottenTopicsData: [{ topic: name, partitions: [0] }] }],
    [offsetCommit, 8, { groupId: 'g', topics: [{ name, partitions: [{}] }] }],
    [electLeaders, 2, { topicPartitions: [{ topic: name, partitions: [0] }] }],
    [addPartitionsToTxn, 3, { v3AndBelowTopics: [{ name, partitions: [0] }] }],
  ];
  for (const length of [1_001, 1_000])
    for (const [api, version, request] of requestsWith('x'.repeat(length))) {
      // If the response has no error code for the whole request, the broker closes the connection.
      const isRejected = await ask(cluster, api, request as never, version).then(
        ({ errorCode }) => errorCode === errorNumber('INVALID_ARGUMENT'),
        () => true,
      );
      assert.is(isRejected, length > 1_000, `${api.name} with ${length} characters`);
    }
});

test.run();
