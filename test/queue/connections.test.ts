// Queues over TCP: connections that end, permissions, and Kafka's clients.
// time limit: 120 s
// real threads

import { Partitioners } from 'kafkajs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { responseError } from '../../src/engine/common/errors.ts';
import { Cluster, connect, type Job, type JobError, type Queue } from '../../src/index.ts';
import { alterQueue, encodeJson } from '../../src/queue/protocol/requests.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { withSharing } from '../cluster/processes/process-fixtures.ts';
import { freePorts, LONG_SESSION, until } from '../threads/fixtures.ts';
import { WireClient } from '../threads/wire-client.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { TcpProxy } from '../tools/proxy.ts';
import { countsOf, eventsOf, fieldsOf, HeldJobs, HOUR, shareCluster, untilState } from './api-fixtures.ts';
import { assertOutlivesTopic } from './deleted-topic.ts';

const port = await freePorts();
const proxy = await TcpProxy.start(port);
const advertise = proxy.address;
const { cluster, open } = await shareCluster({ listen: { port, advertise } });
const remote = await connect({ brokers: [advertise] });
test.after(async () => {
  await remote.close({ timeoutMs: 0 });
  await proxy.close();
});

test('although responses are lost, each call takes effect once, each job runs once, and each event comes once', async () => {
  const queue = remote.queue<number>('lossy', { attempts: 1, leaseMs: HOUR });
  const events = await eventsOf(queue);
  const runs: number[] = [];
  queue.process(({ value }) => runs.push(value), { concurrency: 3 });
  await queue.ready();
  let pieces = 0;
  proxy.losesResponse = () => ++pieces % 13 === 0;
  const expected: string[] = [];
  try {
    for (let value = 0; value < 30; value++) {
      const id = await queue.send(value);
      assert.is(await queue.result(id), value + 1);
      assert.is(await queue.remove(id), true);
      expected.push(`completed ${id}`, `removed ${id}`);
    }
  } finally {
    proxy.losesResponse = () => false;
  }
  await queue.close();
  assert.equal([runs.length, events], [30, expected]);
});

test('the job of a worker that was killed goes to another long before its lease ends, but one that reconnects keeps its job', () =>
  withSharing(async ({ spawn }) => {
    const [queue, kept] = [open(), remote.queue<string>('kept', { leaseMs: HOUR })];
    const [id, keptId] = [await queue.send('a'), await kept.send('a')];
    const peer = spawn();
    await peer.run(`const client = await connect({ brokers: ['${advertise}'] });
      await new Promise((resolve) => client.queue('${queue.name}', { leaseMs: ${HOUR} }).process(
        (job) => new Promise(() => job.progress('started').then(resolve))))`);
    const held = new HeldJobs();
    const worker = kept.process(held.handler).on('warning', () => undefined);
    await held.started(1);
    open({}, kept.name).process(() => 'stolen');
    const closed = worker.close({ timeoutMs: HOUR });
    for (const connection of proxy.connections) connection.drop();
    await peer.kill();
    // Both workers have lost their connections together, so this shows that the leader has stopped waiting for them.
    await untilState(queue, id, 'waiting');
    assert.equal(await fieldsOf(queue, id, 'attempts', 'stalls'), [0, 1]);
    await until('the worker is forgotten', async () => (await queue.stats()).workers === 0);
    assert.equal(await countsOf(queue), { waiting: 1 });
    held.settle('a', 'kept');
    await closed;
    assert.equal(await fieldsOf(kept, keptId, 'result', 'stalls'), ['kept', 0]);
  }));

test('after its topic is deleted, a queue starts empty, and its workers, listeners and settings go on', () =>
  assertOutlivesTopic(remote));

test("a Kafka producer's records are jobs, with options in a header, and an invalid one fails alone", async () => {
  const queue = open();
  await queue.ready();
  const kafka = newKafka(cluster.addresses);
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  const options = (text: string) => ({ 'tidemark-options': text });
  const messages = [
    { key: 'k', value: '"plain"' },
    { value: '"invalid"', headers: options('{"priority":"high"}') },
    { value: '"later"', headers: options(`{"id":"own","delayMs":${HOUR},"attempts":2}`) },
    { value: '"repeated"', headers: options('{"id":"own"}') },
  ];
  await producer.connect();
  await producer.send({ topic: queue.name, messages, compression: 1 }).finally(() => producer.disconnect());
  const [plain, invalid, later, ...others] = await queue.list();
  assert.equal([plain.state, plain.key, plain.value], ['waiting', 'k', 'plain']);
  assert.equal(await fieldsOf(queue, invalid.id, 'state', 'errors'), ['failed', ['INVALID_RECORD']]);
  assert.equal(
    [later.id, later.state, later.value, later.maxAttempts, others],
    ['own', 'delayed', 'later', 2, []],
  );
});

/** A handler that resolves to its child's result, or to the code of the reason why there is none. */
const calling = (children: Queue<string>) => (job: Job<string>) =>
  job.call('child', children, job.value).catch(({ cause }) => (cause as JobError).code);

test("a worker needs 'read' and 'write' on the queue of a child", async () => {
  const [parents, children] = [open(), open()];
  await children.ready();
  await using client = await connect({ brokers: [advertise] });
  client.queue<string>(parents.name).process(calling(client.queue(children.name)));
  const worker = children.process(() => 'done');
  const rule = {
    resourceType: 'topic',
    resourceName: children.name,
    patternType: 'literal',
    host: '*',
  } as const;
  const allow = (operation: 'describe' | 'write' | 'read') =>
    cluster.admin.createAcls([{ ...rule, principal: 'User:ANONYMOUS', permission: 'allow', operation }]);
  for (const [operation, expected] of [
    ['describe', 'ACCESS_DENIED'],
    ['write', 'ACCESS_DENIED'],
    ['read', 'done'],
  ] as const) {
    await allow(operation);
    assert.is(await parents.result(await parents.send(operation)), expected);
  }
  await worker.close();
  assert.equal(await countsOf(children), { completed: 1 });
});

test("setting deadLetter needs 'write' on the queue that it names", async () => {
  const [{ name }, dead] = [open(), open()];
  await using client = await connect({ brokers: [advertise] });
  const queue = client.queue(name);
  const rule = { resourceType: 'topic', resourceName: dead.name, patternType: 'literal', host: '*' } as const;
  const allow = (operation: 'read' | 'write') =>
    cluster.admin.createAcls([{ ...rule, principal: 'User:ANONYMOUS', permission: 'allow', operation }]);
  await allow('read');
  assert.is(await queue.configure({ deadLetter: dead.name }).catch(({ code }) => code), 'INVALID_CONFIG');
  await allow('write');
  await queue.configure({ deadLetter: dead.name });
});

test("a call fails if its child's queue is in another cluster", async () => {
  await using other = await Cluster.start({ brokers: 1, durability: 'memory', config: LONG_SESSION });
  const [parents, namesake] = [open(), open()];
  await namesake.ready();
  const foreign = other.queue<string>(namesake.name);
  parents.process(calling(foreign));
  assert.is(await parents.result(await parents.send('a')), 'QUEUE_NOT_FOUND');
  for (const queue of [namesake, foreign]) assert.equal(await countsOf(queue), {});
});

test('a client cannot pose as the leader of another queue', async () => {
  const queue = open();
  await queue.ready();
  const { leader, epoch } = partitionOf(cluster, 0, queue.name);
  const calls = [{ parent: 'p', child: 'c', series: 1, sequence: 2 ** 50 }];
  for (const fields of [
    { type: 'deliver', epoch, calls, outcomes: [] },
    { type: 'deliverLetters', series: 1, letters: [[2 ** 50, '']] },
  ]) {
    const command = encodeJson({ ...fields, from: 'other' });
    const client = await WireClient.connect(cluster.addresses[leader - 1]);
    const { errorCode } = await client
      .ask(alterQueue, 0, { topic: queue.name, command })
      .finally(() => client.close());
    assert.is(responseError(errorCode), 'CLUSTER_AUTHORIZATION_FAILED');
  }
});

test.run();
