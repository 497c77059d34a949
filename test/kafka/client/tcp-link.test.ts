import { setImmediate } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { readBaseSequence } from '../../../src/engine/log/batch/record-batch.ts';
import { addressOf } from '../../../src/kafka/client/address.ts';
import { Connections } from '../../../src/kafka/client/connections.ts';
import { produce } from '../../../src/kafka/protocol/records.ts';
import type { MessageOf } from '../../../src/rpc/protocol/schema/message.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { readBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { until } from '../../threads/fixtures.ts';
import { type FakeBroker, withFakeBroker } from './fake-broker.ts';

type Request = MessageOf<typeof produce.request>;
type Response = { readonly errorCode?: number; readonly baseOffset?: number; readonly errorMessage?: string };

/** Gives each partition of a request the same response. */
function respondWith(request: Request, response: Response) {
  return {
    responses: request.topicData.map(({ name, partitionData }) => ({
      name,
      partitionResponses: partitionData.map(({ index }) => ({ index, ...response })),
    })),
  };
}

/** The values in a request, by partition. */
function valuesOf({ topicData }: Request): string[][] {
  const values: string[][] = [];
  for (const { index, records } of topicData.flatMap(({ partitionData }) => partitionData))
    values[index] = readBatch(records as Uint8Array).map(({ value }) => Buffer.from(value ?? []).toString());
  return values;
}

test('batches of different partitions go in one request, those of one partition one after the other', async () => {
  const requests: Request[] = [];
  const prepare = (broker: FakeBroker): void => {
    broker.topics.set('t', 3);
    broker.serve(produce, (request) => {
      requests.push(request);
      return respondWith(request, { baseOffset: requests.length });
    });
  };
  await withFakeBroker(prepare, async (client) => {
    const producer = client.producer({ batchBytes: 100 });
    const records = [0, 1, 2].map((partition) => ({ partition, value: `${partition}` }));
    await producer.sendBatch('t', records);
    assert.equal(requests.map(valuesOf), [[['0'], ['1'], ['2']]]);
    requests.length = 0;
    const large = ['a', 'b', 'c'].map((letter) => ({ partition: 1, value: letter.repeat(90) }));
    await Promise.all(large.map((record) => producer.send('t', record)));
    assert.equal(
      requests.map((request) => valuesOf(request)[1].map((value) => value[0])),
      [['a'], ['b'], ['c']],
    );
  });
});

test('records from separate callbacks of one event loop iteration share a batch', async () => {
  const requests: Request[] = [];
  const prepare = (broker: FakeBroker): void => {
    broker.serve(produce, (request) => {
      requests.push(request);
      return respondWith(request, { baseOffset: 0 });
    });
  };
  await withFakeBroker(prepare, async (client) => {
    const producer = client.producer();
    await producer.send('t', { value: 'first' });
    // Microtasks run between two immediates, as they do between the callbacks of two sockets.
    await Promise.all(['a', 'b'].map((value) => setImmediate().then(() => producer.send('t', { value }))));
    assert.equal(requests.slice(1).map(valuesOf), [[['a', 'b']]]);
  });
});

test('no more batches of a partition are under way than Apache Kafka recognises, and the first one is alone', async () => {
  let respond: () => void = () => undefined;
  const held = new Promise<void>((resolve) => {
    respond = resolve;
  });
  let letFirst: () => void = () => undefined;
  const first = new Promise<void>((resolve) => {
    letFirst = resolve;
  });
  let requests = 0;
  const prepare = (broker: FakeBroker): void => {
    broker.serve(produce, async (request) => {
      await (requests++ === 0 ? first : held);
      return respondWith(request, { baseOffset: 0 });
    });
  };
  await withFakeBroker(prepare, async (client, broker) => {
    const producer = client.producer({ batchBytes: 100 });
    const sent = Array.from({ length: 20 }, () => producer.send('t', { value: 'x'.repeat(90) }));
    const arrived = (): number => broker.arrived.filter((key) => key === produce.key).length;
    const assertArrived = async (count: number): Promise<void> => {
      await until(`${count} batches have arrived`, () => arrived() >= count);
      // What the client has sent before this request arrives before its response.
      await client.admin.listTopics();
      assert.is(arrived(), count);
    };
    await assertArrived(1);
    letFirst();
    await assertArrived(6);
    respond();
    await Promise.all(sent);
    assert.is(arrived(), 20);
  });
});

test('a batch whose connection ends is sent again with the same sequence number', async () => {
  const sequences: number[] = [];
  const prepare = (broker: FakeBroker): void => {
    broker.serve(produce, (request) => {
      sequences.push(readBaseSequence(request.topicData[0].partitionData[0].records as Uint8Array, 0));
      if (sequences.length === 2) for (const socket of broker.sockets) socket.destroy();
      return respondWith(request, { baseOffset: sequences.length });
    });
  };
  await withFakeBroker(prepare, async (client) => {
    const producer = client.producer();
    for (const offset of [1, 3]) assert.is((await producer.send('t', { value: 'v' })).offset, offset);
  });
  assert.equal(sequences, [0, 1, 1]);
});

test('a duplicate that the broker cannot find any more counts as written, at an unknown offset', () =>
  withFakeBroker(
    (broker) => broker.serve(produce, (request) => respondWith(request, { errorCode: 46, baseOffset: -1 })),
    async (client) => {
      assert.equal(await client.producer().send('t', { value: 'v' }), { partition: 0, offset: -1 });
    },
  ));

test('an error that only Apache Kafka has is reported with its reason', () =>
  withFakeBroker(
    (broker) =>
      broker.serve(produce, (request) => respondWith(request, { errorCode: 89, errorMessage: 'No cats' })),
    async (client) => {
      await assertRejected(client.producer().send('t', { value: 'v' }), 'UNKNOWN_SERVER_ERROR', /No cats/);
    },
  ));

test('with acks 0 a record is on its way when the client closes', async () => {
  const values: string[][] = [];
  const broker = { arrived: new Promise<void>(() => undefined) };
  const prepare = (fake: FakeBroker): void => {
    broker.arrived = new Promise((resolve) => {
      fake.serve(produce, (request) => {
        values.push(...valuesOf(request));
        resolve();
        return undefined;
      });
    });
  };
  await withFakeBroker(prepare, async (client) => {
    const sent = client.producer({ acks: 0 }).send('t', { value: 'v' });
    await client.close();
    assert.equal(await sent, { partition: 0, offset: -1 });
    await broker.arrived;
  });
  assert.equal(values, [['v']]);
});

test('no connection is opened to a broker after its link has failed', async () => {
  const connections = new Connections(addressOf('127.0.0.1', 1), {} as never);
  const failure = new TidemarkError('BROKER_FAILED', 'The broker has left.');
  connections.fail(failure);
  assert.is(await assertRejected(connections.acquire(), 'BROKER_FAILED'), failure);
});

test.run();
