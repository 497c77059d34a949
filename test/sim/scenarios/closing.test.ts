// What close() waits for, and what it rejects.
import { once } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { closedError } from '../../../src/engine/common/errors.ts';
import { FLUSH_TIMEOUT_MS } from '../../../src/engine/common/limits.ts';
import type { Client, Cluster, Producer, QueueWorker, TidemarkError } from '../../../src/index.ts';
import { numbered, partitionOf } from '../../cluster/helpers.ts';
import {
  assertRejected,
  outcomeOf,
  rejection,
  uncaughtDuring,
} from '../../engine/client/error-assertions.ts';
import { assertReplicated, connect, nowMs, simulate, sleep, takes, until, withCluster } from './fixtures.ts';

test('a client and its cluster may be closed at the same time, in either order', async () => {
  for (const first of ['client', 'cluster'] as const) {
    await withCluster({ brokers: 2 }, async (cluster) => {
      const client = await connect(cluster.handle);
      const sent = client.producer().sendBatch('t', numbered(1_000, 100));
      const outcome = outcomeOf(sent);
      const closes =
        first === 'client' ? [client.close(), cluster.close()] : [cluster.close(), client.close()];
      for (const close of closes) assert.is(await outcomeOf(close), undefined, `${first} first`);
      await outcome;
      await client.close();
    });
  }
});

test('a closed client rejects every call with CLOSED', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const client = await connect(cluster.handle);
    await client.close();
    await assertRejected(client.status(), 'CLOSED');
    await assertRejected(client.admin.createTopic('u'), 'CLOSED');
    await assertRejected(client.read('unknown', { partition: 0, offset: 0 }), 'CLOSED');
    await assertRejected((async () => client.producer())(), 'CLOSED');
  }));

test('closing the cluster waits for a producer that is being closed', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const sent = outcomeOf(producer.sendBatch('t', numbered(5_000, 100)));
    const closed = producer.close();
    await cluster.close();
    assert.is(((await sent) as unknown[]).length, 5_000);
    await closed;
  }));

test('records that the caller changes while they wait for the buffer are written as they were sent', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ bufferBytes: 300, batchBytes: 100 });
    const bytes = new Uint8Array(50);
    const sent: Promise<unknown>[] = [];
    for (let n = 0; n < 40; n++) {
      bytes.fill(n);
      sent.push(producer.send('t', { value: bytes }));
    }
    const records = Array.from({ length: 50 }, () => ({ value: 'v'.repeat(50), headers: { a: 'b' } }));
    sent.push(producer.sendBatch('t', records));
    for (const record of records) (record as { value: unknown }).value = 5;
    records.length = 0;
    await Promise.all(sent);
    const { records: read } = await cluster.read('t', { partition: 0, offset: 0 });
    assert.is(read.length, 90);
    for (let n = 0; n < 40; n++) assert.is(read[n].value?.[49], n);
    for (const { value, headers } of read.slice(40)) {
      assert.is(Buffer.from(value ?? []).toString(), 'v'.repeat(50));
      assert.is(headers[0][0], 'a');
    }
  }));

test('a producer can be closed twice, many times over', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    for (let n = 0; n < 20; n++) {
      const producer = cluster.producer();
      await producer.send('t', { value: 'v' });
      await producer.close();
      await producer.close();
    }
    assert.is(partitionOf(cluster).hwm, 20);
  }));

test('a closed cluster rejects every call with CLOSED at once', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    await cluster.close();
    const closedMs = nowMs();
    await assertRejected(producer.send('t', { value: 'v' }), 'CLOSED');
    await assertRejected(producer.sendBatch('t', numbered(3)), 'CLOSED');
    await assertRejected(producer.send('unknown', { value: 'v' }), 'CLOSED');
    await assertRejected(producer.sendBatch('unknown', numbered(2)), 'CLOSED');
    await assertRejected(cluster.read('t', { partition: 0, offset: 0, waitMs: 60_000 }), 'CLOSED');
    await assertRejected(cluster.inspect('t', { broker: 1, partition: 0 }), 'CLOSED');
    await assertRejected(cluster.admin.createTopic('u'), 'CLOSED');
    assert.throws(() => cluster.producer(), rejection('CLOSED'));
    await producer.flush();
    assert.is(nowMs(), closedMs);
    await producer.close();
    await cluster.close();
    await cluster[Symbol.asyncDispose]();
    assert.equal(
      cluster.status().brokers.map(({ state }) => state),
      ['closed', 'closed', 'closed'],
    );
    assert.is(cluster.status().topics[0].partitions[0].hwm, 1);
    assert.is(cluster.metrics().length, 3);
  }));

test('closing sends the buffered records, and fails waiting reads', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('idle');
    const sends = [cluster.producer(), cluster.producer({ acks: 1 })].map((producer: Producer) =>
      producer.sendBatch('t', numbered(2_000, 100)),
    );
    const poll = outcomeOf(cluster.read('t', { partition: 0, offset: 0, waitMs: 60_000 }));
    const idle = outcomeOf(cluster.read('idle', { partition: 0, offset: 0, waitMs: 60_000 }));
    const closing = cluster.close();
    for (const places of await Promise.all(sends)) assert.is(places.length, 2_000);
    await closing;
    await poll;
    assert.is(rejection('CLOSED')(await idle), true);
    assert.is(cluster.status().topics[0].partitions[0].hwm, 4_000);
  }));

test('the error CLOSED names what was closed: the client or the cluster', () =>
  withCluster({}, async (cluster) => {
    const [one, other] = [await connect(cluster.handle), await connect(cluster.handle)];
    const sender = one.producer();
    await sender.send('t', { value: 'v' });
    const waiting = outcomeOf(one.read('t', { partition: 0, offset: 1, waitMs: 60_000 }));
    await one.close();
    const client = /client (is|was) closed/;
    assert.ok(rejection('CLOSED', client)(await waiting));
    await assertRejected(one.read('t', { partition: 0, offset: 0 }), 'CLOSED', client);
    await assertRejected(sender.send('t', { value: 'v' }), 'CLOSED', client);
    await assertRejected(one.admin.listTopics(), 'CLOSED', client);
    await assertRejected(one.status(), 'CLOSED', client);
    assert.throws(() => one.producer(), rejection('CLOSED', client));
    const orphan = other.producer();
    await orphan.send('t', { value: 'v' });
    await cluster.close();
    const ended = /cluster is closed/;
    await assertRejected(cluster.read('t', { partition: 0, offset: 0 }), 'CLOSED', ended);
    await until('the other client knows of the end', async () =>
      rejection('CLOSED')(await outcomeOf(other.status())),
    );
    await assertRejected(other.read('t', { partition: 0, offset: 0 }), 'CLOSED', ended);
    await assertRejected(orphan.send('t', { value: 'v' }), 'CLOSED', ended);
    await assertRejected(other.admin.listTopics(), 'CLOSED', ended);
    assert.throws(() => other.producer(), rejection('CLOSED', ended));
    await assertRejected(connect(cluster.handle), 'CLOSED', ended);
  }));

test('changes that are under way when the cluster closes fail with CLOSED', () =>
  withCluster({ config: { 'broker.session.timeout.ms': 60_000 } }, async (cluster) => {
    // A broker that does not respond keeps the changes from ending before the close.
    await cluster.faults.pause(2);
    const changes = [
      cluster.admin.createTopic('u', { replicationFactor: 2 }),
      // This one waits for the first, and finds no running broker when its turn comes.
      cluster.admin.createTopic('v', { replicationFactor: 2 }),
      cluster.addBroker(),
      cluster.stopBroker(3),
      cluster.faults.disk(2, 'full'),
    ].map(outcomeOf);
    const closing = cluster.close();
    for (const outcome of await Promise.all(changes))
      if (outcome instanceof Error) assert.is((outcome as TidemarkError).code, 'CLOSED', `${outcome}`);
    await closing;
  }));

test('a change that is rejected while the cluster closes keeps its error', () =>
  withCluster({ config: { 'broker.session.timeout.ms': 60_000 } }, async (cluster) => {
    const { admin } = cluster;
    await cluster.faults.pause(2);
    // The other changes wait for this one, until the brokers stop.
    const first = outcomeOf(admin.createTopic('u'));
    const codes = [
      admin.createTopic('t'),
      admin.deleteTopic('unknown'),
      admin.createTopic('v'),
      admin.createPartitions('t', 2),
    ].map((change) => change.catch(({ code }: TidemarkError) => code));
    await Promise.all([first, cluster.close()]);
    assert.equal(await Promise.all(codes), [
      'TOPIC_ALREADY_EXISTS',
      'UNKNOWN_TOPIC_OR_PARTITION',
      'CLOSED',
      'CLOSED',
    ]);
  }));

test('addBroker() fails with CLOSED when the cluster closes meanwhile', () =>
  withCluster({}, async (cluster) => {
    // It may fail before close() resolves, and must have a handler by then.
    const added = outcomeOf(cluster.addBroker());
    await cluster.close();
    const outcome = await added;
    if (outcome !== 4) assert.is((outcome as TidemarkError).code, 'CLOSED', `${outcome}`);
  }));

test('a closed producer rejects sends, and others go on', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const buffered = producer.send('t', { value: 'buffered' });
    await producer.close();
    assert.equal(await buffered, { partition: 0, offset: 0 });
    await assertRejected(producer.send('t', { value: 'v' }), 'CLOSED', /producer/);
    assert.equal(await cluster.producer().send('t', { value: 'v' }), { partition: 0, offset: 1 });
  }));

test('close() with a limit does not wait for stuck handlers, neither of queues nor of consumers', () =>
  withCluster({}, async (cluster) => {
    const stuck = (): Promise<void> => new Promise(() => undefined);
    const begin = async (client: Cluster | Client, name: string): Promise<QueueWorker> => {
      await client.producer().send(name, { value: 'v' });
      const consumer = client.consumer({ group: name, topics: name }).on('warning', () => undefined);
      let isBegun = false;
      void consumer.run(() => {
        isBegun = true;
        return stuck();
      });
      const queue = client.queue(`${name}.jobs`);
      const worker = queue.process(stuck).on('warning', () => undefined);
      await queue.send(1);
      await until('both are stuck', () => isBegun && worker.running === 1);
      return worker;
    };
    const client = await connect(cluster.handle);
    const queue = cluster.queue('alone');
    const worker = queue.process(stuck).on('warning', () => undefined);
    await queue.send(1);
    await until('it is stuck', () => worker.running === 1);
    await Promise.all([begin(cluster, 'one'), begin(client, 'other')]);
    for (const each of [queue, client, cluster]) {
      assert.throws(
        () => each.close({ timeoutMS: 100 } as never),
        rejection('INVALID_ARGUMENT', /'timeoutMs'/),
      );
      await takes(100, 250, each.close({ timeoutMs: 100 }));
    }
  }));

test('without a quorum, close() fails what cannot be stored any more', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    const consumer = cluster.consumer({ group: 'g', topics: 't', from: 'earliest' });
    consumer.on('warning', () => undefined);
    const queue = cluster.queue('jobs');
    await queue.send(1);
    let end = (): void => undefined;
    const worker = queue.process(() => new Promise<void>((resolve) => (end = resolve)));
    worker.on('warning', () => undefined);
    let isRead = false;
    void consumer.run(() => (isRead = true));
    await until('both handlers have run', () => isRead && worker.running === 1);
    await Promise.all([cluster.faults.kill(2), cluster.faults.kill(3)]);
    end();
    const sent = outcomeOf(producer.send('t', { value: 'w' }));
    await takes(FLUSH_TIMEOUT_MS, FLUSH_TIMEOUT_MS + 200, cluster.close());
    assert.ok(rejection('CLOSED')(await sent));
  }));

for (const owner of ['the cluster', 'another thread'])
  test(`with a full disk, a producer and a queue of ${owner} close within ten seconds`, () =>
    withCluster({}, async (cluster) => {
      const client = owner === 'the cluster' ? cluster : await connect(cluster.handle);
      const producer = client.producer();
      const [queue, limited] = [client.queue('jobs'), client.queue('limited')];
      await Promise.all([producer.send('t', { value: 'v' }), queue.send(1), limited.send(1)]);
      // A disk that is really full stops the quorum too, so partitions keep their leaders and sends are retried.
      await Promise.all([cluster.faults.kill(2), cluster.faults.kill(3)]);
      await cluster.faults.disk(1, 'full');
      const sends = [producer.send('t', { value: 'w' }), queue.send(2), limited.send(2)].map(outcomeOf);
      await Promise.all([
        takes(8_000, 8_500, producer.close()),
        takes(8_000, 8_500, queue.close()),
        takes(FLUSH_TIMEOUT_MS, FLUSH_TIMEOUT_MS + 200, limited.close({ timeoutMs: 0 })),
      ]);
      const codes = (await Promise.all(sends)).map((outcome) => (outcome as TidemarkError).code);
      assert.equal(codes, ['KAFKA_STORAGE_ERROR', 'STORAGE_FAILED', 'STORAGE_FAILED']);
    }));

for (const fault of ['failing', 'full'] as const)
  test(`close() waits for a job that can finish although the disk of one broker is ${fault}`, () =>
    withCluster({}, async (cluster) => {
      await cluster.admin.createTopic('solo', { assignments: [[3]] });
      const queue = cluster.queue('jobs');
      await queue.send(1);
      await cluster.faults.disk(3, fault);
      await assertRejected(cluster.producer().send('solo', { value: 'v' }), 'KAFKA_STORAGE_ERROR');
      let isAborted: boolean | undefined;
      const worker = queue.process(async ({ signal }) => {
        await sleep(12_000);
        isAborted = signal.aborted;
      });
      await until('the handler runs', () => worker.running === 1);
      await takes(11_500, 12_500, worker.close({ timeoutMs: 60_000 }));
      assert.is(isAborted, false);
    }));

test('close() gives up on a full disk that idle brokers have not noticed yet', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('solo', { assignments: [[3]] });
    const queue = cluster.queue('jobs');
    await queue.send(1);
    const worker = queue.process(() => sleep(12_000));
    await until('the handler runs', () => worker.running === 1);
    await Promise.all([1, 2, 3].map((id) => cluster.faults.disk(id, 'full')));
    await assertRejected(cluster.producer().send('solo', { value: 'v' }), 'KAFKA_STORAGE_ERROR');
    assert.ok(cluster.status().brokers.some(({ state }) => state === 'running'));
    await takes(8_000, 8_500, worker.close({ timeoutMs: 60_000 }));
  }));

test('close() waits for handlers although a topic has lost its only replica', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('lost', { replicationFactor: 1 });
    const producer = cluster.producer();
    const queue = cluster.queue('jobs');
    await queue.send(1);
    // Longer than close() waits for the lost topic alone.
    let handled: unknown;
    const worker = queue.process(async () => {
      await sleep(2_500);
      handled = await outcomeOf(producer.send('t', { value: 'by a handler' }));
    });
    await until('the handler runs', () => worker.running === 1);
    await cluster.faults.kill(partitionOf(cluster, 0, 'lost').leader);
    const lost = outcomeOf(producer.send('lost', { value: 'v' }));
    await takes(2_500, 2_500 + FLUSH_TIMEOUT_MS + 200, cluster.close());
    assert.equal(handled, { partition: 0, offset: 0 });
    assert.ok(rejection('CLOSED')(await lost));
  }));

test('while a client closes, handlers may still send jobs to its other queues', () =>
  withCluster({}, async (cluster) => {
    const client = await connect(cluster.handle);
    const [first, next] = [client.queue<string>('first'), client.queue<string>('next')];
    const worker = first.process(async ({ value }) => {
      await sleep(300);
      await next.send(`${value}, passed on`);
    });
    await first.send('a');
    await until('the handler runs', () => worker.running === 1);
    await client.close();
    const [job] = await cluster.queue('next').list({ state: 'waiting' });
    assert.is(job?.value, 'a, passed on');
  }));

test('while a cluster closes, the handlers of its consumers may still send jobs', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('jobs');
    await queue.ready();
    await cluster.producer().send('t', { value: 'v' });
    let sent: Promise<unknown> | undefined;
    void cluster.consumer({ group: 'g', topics: 't', from: 'earliest' }).run(() => {
      sent = outcomeOf(sleep(300).then(() => queue.send('a', { id: 'a' })));
      return sent;
    });
    await until('the handler runs', () => sent !== undefined);
    await cluster.close();
    assert.is(await sent, 'a');
    await assertRejected(queue.send('too late'), 'CLOSED');
  }));

for (const kind of ['worker', 'consumer', 'group member'])
  test(`a producer and a queue stay usable while a ${kind} of their owner drains, in either order of the closes`, async () => {
    for (const isReversed of [false, true])
      await withCluster({ brokers: 1 }, async (cluster) => {
        const [producer, first, next] = [cluster.producer(), cluster.queue('first'), cluster.queue('next')];
        await Promise.all([producer.send('t', { value: 'v' }), first.send(1), next.ready()]);
        let worked: Promise<unknown> | undefined;
        const work = async (): Promise<void> => {
          await sleep(300);
          await producer.send('t', { value: 'v' });
          await producer.transaction((tx) => tx.send('t', { value: 'v' }));
          await next.send(1);
        };
        const handler = () => (worked = outcomeOf(work()));
        const consumer = cluster.consumer({ topics: 't', ...(kind === 'group member' && { group: 'g' }) });
        if (kind === 'worker') first.process(handler);
        else void consumer.run(handler);
        await until('the handler runs', () => worked !== undefined);
        const all = [producer, next, first, consumer];
        await Promise.all((isReversed ? all.reverse() : all).map((each) => each.close()));
        assert.is(await worked, undefined);
        await assertRejected(producer.send('t', { value: 'v' }), 'CLOSED');
        await assertRejected(next.send(1), 'CLOSED');
      });
  });

test('a closing cluster serves the handler of a consumer without a group', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const send = () => cluster.producer().send('t', { value: 'v' });
    await send();
    let sent: Promise<unknown> | undefined;
    void cluster.consumer({ topics: 't' }).run(() => (sent = outcomeOf(sleep(300).then(send))));
    await until('the handler runs', () => sent !== undefined);
    await cluster.close();
    assert.equal(await sent, { partition: 0, offset: 1 });
  }));

test('a later close() can shorten the timeout, and a long drain causes no warning', () =>
  withCluster({}, async (cluster) => {
    for (const kind of ['worker', 'queue', 'client', 'cluster'] as const) {
      const client = kind === 'cluster' ? cluster : await connect(cluster.handle);
      const warnings: string[] = [];
      const queue = client.queue(kind).on('warning', ({ code }) => warnings.push(code));
      const worker = queue.process(() => new Promise(() => undefined));
      await queue.send(1);
      await until('the handler runs', () => worker.running === 1);
      const closable = { worker, queue, client, cluster }[kind];
      const closed = closable.close({ timeoutMs: 60_000 });
      void closable.close();
      void closable.close({ timeoutMs: 90_000 });
      await sleep(40_000);
      assert.equal([worker.state, warnings], ['closing', []], kind);
      await takes(1_000, 1_250, Promise.all([closed, closable.close({ timeoutMs: 1_000 })]));
      assert.equal(warnings, ['CLOSED']);
    }
  }));

test('close() with a limit ends although a disk does not respond', async () => {
  const scenario = withCluster({ brokers: 2, durability: 'os' }, async (cluster, simulation) => {
    // As for a thread that is in a system call.
    const hanging = { postMessage: () => undefined, terminate: () => new Promise(() => undefined) };
    Object.assign(simulation.threadOf(1), hanging);
    await takes(5_000, 5_001, outcomeOf(cluster.close({ timeoutMs: 0 })));
  });
  // The fixture closes the cluster again, and gets the same error.
  await assertRejected(scenario, 'KAFKA_STORAGE_ERROR', /its files are not/);
});

for (const owner of ['cluster', 'client'])
  test(`a closing ${owner} serves its handlers until they have drained, and closes what they open`, () =>
    withCluster({}, async (cluster) => {
      const client = owner === 'cluster' ? cluster : await connect(cluster.handle);
      const queue = client.queue('jobs');
      let late: QueueWorker | undefined;
      let unawaited: Promise<unknown> | undefined;
      const work = async (): Promise<void> => {
        await sleep(300);
        await client.admin.createTopic('u');
        await client.producer().transaction((tx) => tx.send('u', { value: 'v' }));
        await client.queue('next').send(1);
        late = client.queue('idle').process(() => undefined);
        unawaited = outcomeOf(client.producer().send('t', { value: 'v' }));
      };
      let worked: Promise<unknown> | undefined;
      queue.process(() => (worked = outcomeOf(work())));
      await queue.send(1);
      await until('the handler runs', () => worked !== undefined);
      await takes(0, 1_000, client.close());
      assert.equal(
        [await worked, await unawaited, late?.state],
        [undefined, { partition: 0, offset: 0 }, 'closed'],
      );
      assert.throws(() => client.producer(), rejection('CLOSED'));
    }));

test('a closing cluster commits the first round of an exactlyOnce consumer', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('out');
    await cluster.producer().send('t', { value: 'v' });
    const warnings: string[] = [];
    const consumer = cluster.consumer({ group: 'g', topics: 't' });
    consumer.on('warning', ({ code }) => warnings.push(code));
    let isBegun = false;
    const run = consumer.run(
      async (_, output) => {
        isBegun = true;
        await sleep(100);
        output.send('out', { value: 'v' });
      },
      { exactlyOnce: true },
    );
    await until('the handler runs', () => isBegun);
    await takes(0, 1_000, cluster.close());
    await run;
    assert.equal(warnings, []);
  }));

test('a closing cluster commits its first transaction', () =>
  withCluster({}, async (cluster) => {
    const committed = outcomeOf(cluster.producer().transaction((tx) => tx.send('t', { value: 'v' })));
    await takes(0, 1_000, cluster.close());
    assert.equal(await committed, { partition: 0, offset: 0 });
  }));

test('a close() with a limit aborts a running transaction, so that it does not block readers', () =>
  withCluster({}, async (cluster) => {
    const client = await connect(cluster.handle);
    void outcomeOf(
      client.producer().transaction(async (tx) => {
        await tx.send('t', { value: 'v' });
        await new Promise(() => undefined);
      }),
    );
    await until('the record is written', () => partitionOf(cluster).hwm === 1);
    await takes(1_500, 1_600, client.close({ timeoutMs: 500 }));
    await sleep(100);
    assert.is(partitionOf(cluster).hwm, 2, 'the abort marker follows the record');
  }));

test('a transaction that close() has aborted rejects further sends with CLOSED', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const client = await connect(cluster.handle);
    const outcome = outcomeOf(
      client.producer().transaction(async (tx) => {
        await tx.send('t', { value: 'v' });
        await client.close({ timeoutMs: 0 });
        await tx.send('t', { value: 'v' });
      }),
    );
    await assertRejected(Promise.reject(await outcome), 'CLOSED');
  }));

for (const call of ['first', 'second'])
  test(`with a stuck broker, the limit of a ${call} close() holds for a consumer, a worker and a queue`, () =>
    withCluster({ brokers: 1, config: { 'broker.session.timeout.ms': 600_000 } }, async (cluster) => {
      await cluster.producer().send('t', { value: 'v' });
      const consumer = cluster.consumer({ group: 'g', topics: 't' }).on('warning', () => undefined);
      let isRead = false;
      void consumer.run(() => (isRead = true));
      const queue = cluster.queue('jobs').on('warning', () => undefined);
      const worker = queue.process(() => undefined);
      await queue.result(await queue.send(1));
      await until('the record is read', () => isRead);
      await cluster.faults.pause(1);
      const sent = outcomeOf(queue.send(2));
      const closes = [consumer, worker, queue].map((each) => {
        if (call === 'second') void each.close();
        return takes(0, FLUSH_TIMEOUT_MS + 100, each.close({ timeoutMs: 0 }));
      });
      await Promise.all(closes);
      assert.ok(rejection('CLOSED')(await sent));
    }));

test('a second close() limits the wait for a disk that does not respond', async () => {
  const scenario = withCluster({ brokers: 2, durability: 'os' }, async (cluster, simulation) => {
    const hanging = { postMessage: () => undefined, terminate: () => new Promise(() => undefined) };
    Object.assign(simulation.threadOf(1), hanging);
    void outcomeOf(cluster.close());
    await sleep(1_000);
    await takes(5_000, 5_001, outcomeOf(cluster.close({ timeoutMs: 0 })));
  });
  await assertRejected(scenario, 'KAFKA_STORAGE_ERROR');
});

test('when the cluster closes, the pending requests of a client fail with CLOSED', () =>
  withCluster({}, async (cluster) => {
    const client = await connect(cluster.handle);
    const producer = client.producer();
    await producer.send('t', { value: 'v' });
    const poll = outcomeOf(client.read('t', { partition: 0, offset: 1, waitMs: 60_000 }));
    await cluster.close();
    await assertRejected(Promise.reject(await poll), 'CLOSED');
    await assertRejected(producer.send('t', { value: 'v' }), 'CLOSED');
    await assertRejected(client.read('t', { partition: 0, offset: 0 }), 'CLOSED');
    await producer.close();
    await client.close();
  }));

test('a cluster waits for a queue that one of its handlers has opened and begun to close', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const events: string[] = [];
    const queue = cluster.queue('outer');
    queue.process(async () => {
      events.push('outer');
      await sleep(300);
      const inner = cluster.queue('inner');
      inner.process(async () => {
        events.push('inner');
        await sleep(1_000);
        events.push('done');
      });
      await inner.send(1);
      await until('its handler runs', () => events.includes('inner'));
      void inner.close();
    });
    await queue.send(1);
    await until('the handler runs', () => events.length > 0);
    await cluster.close();
    assert.equal(events, ['outer', 'inner', 'done']);
  }));

test('a draining handler can read the problems and metrics of its cluster', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const read = () => Promise.allSettled([cluster.problems(), cluster.metricsText()]);
    const states: string[] = [];
    const queue = cluster.queue('q');
    queue.process(async () => {
      await sleep(300);
      states.push(...(await read()).map(({ status }) => status));
    });
    await queue.send(1);
    await sleep(100);
    await cluster.close();
    assert.equal(states, ['fulfilled', 'fulfilled']);
    await assertRejected(cluster.problems(), 'CLOSED');
    await assertRejected(cluster.metricsText(), 'CLOSED');
  }));

const throwing = (message: string) => (): never => {
  throw new Error(message);
};

test('listeners that throw stop neither a consumer nor the close of its cluster', async () => {
  const events = ['assigned', 'failed', 'warning', 'revoked'] as const;
  const uncaught = await uncaughtDuring(() =>
    withCluster({ brokers: 1 }, async (cluster) => {
      await cluster.producer().send('t', { value: 'v' });
      const consumer = cluster.consumer({ group: 'g', topics: 't' });
      for (const event of events) consumer.on(event, throwing(event));
      let calls = 0;
      void consumer.run(() => (++calls === 1 ? Promise.reject(new Error()) : new Promise(() => undefined)), {
        attempts: 2,
      });
      await until('the record is retried', () => calls === 2);
      await cluster.close({ timeoutMs: 0 });
    }),
  );
  assert.equal(
    uncaught,
    events.map((event) => `uncaughtException: ${event}`),
  );
});

test('a logger and a listener that throw do not keep the other events of a cluster from being emitted', async () => {
  const logger = { info: throwing('info'), warn: throwing('warn'), error: throwing('error') };
  const uncaught = await uncaughtDuring(() =>
    withCluster({ brokers: 3, logger }, async (cluster) => {
      await cluster.admin.createTopic('u', { partitions: 6 });
      cluster.on('leader', ({ topic }) => topic === 'u' && throwing('leader')());
      await Promise.all([once(process, 'warning'), cluster.stopBroker(1)]);
    }),
  );
  assert.equal(uncaught, new Array(2).fill('uncaughtException: leader'));
});

test('a cluster stops its brokers although one of its queues fails to close', async () => {
  let hasStopped = false;
  const scenario = withCluster({ brokers: 1 }, async (cluster) => {
    cluster.queue('q').close = async () => throwing('as planned')();
    await outcomeOf(cluster.close());
    hasStopped = cluster.coordinator.brokers.all.every(({ handle }) => handle.hasEnded);
  });
  assert.equal([String(await outcomeOf(scenario)), hasStopped], ['Error: as planned', true]);
});

for (const brokers of [1, 3]) {
  test(`${brokers} brokers: close() stores the sends with acks 0 that have resolved`, () =>
    simulate(async (simulation) => {
      const cluster = await simulation.start({ brokers, durability: 'os' });
      await cluster.admin.createTopic('t');
      const producer = cluster.producer({ acks: 0 });
      // The leader gets the batches and the request to close together.
      simulation.threadOf(partitionOf(cluster).leader).strand.stall(50);
      await producer.sendBatch('t', numbered(3_000, 1_000));
      await producer.close();
      await cluster.close();
      const reopened = await simulation.start({ durability: 'os' });
      await assertReplicated(reopened, 3_000);
    }));
}

test('a thread that closes its client loses no send with acks 0', () =>
  withCluster({ brokers: 1 }, async (cluster, simulation) => {
    const client = await connect(cluster.handle);
    const producer = client.producer({ acks: 0 });
    simulation.threadOf(1).strand.stall(50);
    await producer.sendBatch('t', numbered(3_000, 1_000));
    await client.close();
    await assertReplicated(cluster, 3_000);
  }));

test('close() stores the sends with acks 0 however long that takes', () =>
  simulate(async (simulation) => {
    const cluster = await simulation.start({ brokers: 1, durability: 'os' });
    await cluster.admin.createTopic('t');
    const { strand } = simulation.threadOf(1);
    strand.stall(50);
    await cluster.producer({ acks: 0 }).sendBatch('t', numbered(3_000, 1_000));
    // Simulated writes take no time, so let the broker's clock run instead.
    let readings = 0;
    strand.clock.nowMs = () => nowMs() + 100 * readings++;
    await cluster.close();
    await assertReplicated(await simulation.start({ durability: 'os' }), 3_000);
  }));

test('a broker does not warn of a request that it cannot serve because the cluster is closing', () =>
  withCluster({ brokers: 1 }, async (cluster, simulation) => {
    // This is what a broker gets if it first needs the metadata after the main thread has begun to close.
    Object.assign(simulation.threadOf(1).broker ?? {}, {
      metadata: () => Promise.reject(closedError('cluster')),
    });
    const reset = cluster.admin.resetOffsets('g', { topics: ['t'], to: 'earliest' });
    await sleep(100);
    await Promise.all([cluster.close({ timeoutMs: 0 }), assertRejected(reset, 'CLOSED')]);
  }));

test('the last small sends of a thread are written together', () =>
  withCluster({ brokers: 1 }, async (cluster, simulation) => {
    const client = await connect(cluster.handle);
    const producer = client.producer({ acks: 0 });
    await producer.send('t', { value: 'first' });
    const { strand, broker } = simulation.threadOf(1);
    strand.stall(200);
    for (let sent = 0; sent < 2_000; sent++) await producer.send('t', { value: 'small' });
    let flushes = 0;
    const flush = broker?.flush.bind(broker);
    Object.assign(broker ?? {}, { flush: () => ++flushes && flush?.() });
    await client.close();
    assert.ok(flushes < 10, `${flushes}`);
    await assertReplicated(cluster, 2_001);
  }));

test.run();
