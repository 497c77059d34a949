// The calls about topics and brokers, without a browser.
// real threads
import { EventEmitter } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../src/cluster/cluster.ts';
import { CHANGE_HEADER } from '../../src/console/calls.ts';
import type { ClusterCalls, FoundRecords, RecordQuery } from '../../src/console/cluster-calls.ts';
import { ClusterHistory } from '../../src/console/cluster-history.ts';
import { countsOf, type Status } from '../../src/console/cluster-status.ts';
import { createConsole } from '../../src/console/index.ts';
import { shareCluster } from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';

const { cluster, open } = await shareCluster();
const producer = cluster.producer();
const handler = createConsole(cluster, { role: 'administer' });
test.after(() => handler.close());

async function call<Name extends keyof ClusterCalls>(name: Name, given: ClusterCalls[Name][0]) {
  const init = { method: 'POST', headers: { [CHANGE_HEADER]: '1' }, body: JSON.stringify(given) };
  const send = () => handler.fetch(new Request(`http://127.0.0.1/?call=${name}`, init));
  let response = await send();
  // As the page does, repeat a read that an overloaded machine has not answered in time.
  if (response.status === 503) response = await send();
  return (await response.json()) as ClusterCalls[Name][1] & { code?: string };
}

async function searchAll(query: RecordQuery): Promise<FoundRecords[]> {
  const pages: FoundRecords[] = [await call('records', query)];
  for (let { older } = pages[0]; older !== undefined; older = pages.at(-1)?.older)
    pages.push(await call('records', { ...query, older }));
  return pages;
}

const valuesOf = (pages: readonly FoundRecords[]) =>
  pages.flatMap(({ records }) => records.map(({ value }) => value?.text.trim()));
const valuesFor = async (query: RecordQuery) => valuesOf(await searchAll(query));

test('a search finds each record once, in more partitions than it merges at a time', async () => {
  const topic = 'wide';
  await cluster.admin.createTopic(topic, { partitions: 110 });
  const start = Date.now() - 1_000;
  const numbers = Array.from({ length: 330 }, (_, n) => n);
  await Promise.all(
    numbers.map((n) =>
      producer.send(topic, {
        partition: n % 110,
        key: `k${n}`,
        value: String(n),
        timestamp: start + n,
        headers: { h: `h${n}.` },
      }),
    ),
  );
  const sorted = async (query: Omit<RecordQuery, 'topic'>) =>
    (await valuesFor({ topic, ...query })).map(Number).sort((one, other) => one - other);
  assert.equal(await sorted({}), numbers);
  assert.equal(await sorted({ key: 'k10' }), [10]);
  assert.equal(await sorted({ text: 'h215.' }), [215]);
  assert.equal(await sorted({ since: start + 108, until: start + 112 }), [108, 109, 110, 111]);
  assert.equal(await valuesFor({ topic, partition: 105 }), ['325', '215', '105']);
  const { rows, total, page } = await call('partitions', { topic, page: '99' });
  assert.equal([rows.length, total, page], [10, 110, 4]);
});

test('a call searches only a part of a long log, and counts the rest', async () => {
  const topic = 'long';
  await cluster.admin.createTopic(topic);
  await producer.sendBatch(
    topic,
    Array.from({ length: 70_000 }, (_, n) => ({ value: n === 0 ? 'needle' : 'hay' })),
  );
  const pages = await searchAll({ topic, text: 'needle' });
  assert.equal([pages[0].records, pages[0].searched + pages[0].remaining], [[], 70_000]);
  assert.equal(valuesOf(pages), ['needle']);
});

test('records that are too large for one read come newest first', async () => {
  const topic = 'large';
  await cluster.admin.createTopic(topic);
  for (const digit of '12345') await producer.send(topic, { value: digit.padEnd(600_000) });
  assert.equal(await valuesFor({ topic }), [...'54321']);
});

test('following shows the records of a transaction once it is committed', async () => {
  const topic = 'followed';
  await cluster.admin.createTopic(topic);
  await producer.send(topic, { value: 'before' });
  let found!: FoundRecords;
  await producer.transaction(async (transaction) => {
    await transaction.send(topic, { value: 'inside' });
    found = await call('records', { topic });
  });
  assert.equal(valuesOf([found]), ['before']);
  await until('there is a new record', async () => {
    found = await call('records', { topic, newer: found.newer });
    return found.records.length > 0;
  });
  assert.equal(valuesOf([found]), ['inside']);
});

test('the server refuses faults without the option, and records for queues, internal and missing topics', async () => {
  await open({}, 'jobs').send('a');
  const codes = ['jobs', '__consumer_offsets', 'missing'].map(
    async (topic) => (await call('produce', { topic, value: 'x', headers: [] })).code,
  );
  assert.equal(await Promise.all(codes), [
    'INVALID_ARGUMENT',
    'INVALID_ARGUMENT',
    'UNKNOWN_TOPIC_OR_PARTITION',
  ]);
  assert.not.ok((await cluster.admin.listTopics()).includes('missing'));
  const refusal: unknown = await call('injectFault', { id: 1, fault: 'kill' });
  assert.is((refusal as { code: string }).code, 'UNSUPPORTED');
});

function statusWith(leader: number, isr: number[]): Status {
  const partitions = [{ topic: 't', id: 0, leader, isr, replicas: [1, 2], logStart: 0, hwm: 0, leo: {} }];
  const brokers = [1, 2].map((id) => ({
    id,
    endpoint: null,
    state: isr.includes(id) ? 'running' : 'failed',
  }));
  return {
    brokers,
    partitions,
    facts: {},
    counts: countsOf(partitions),
    topics: new Map([['t', { kind: 'topic', partitions }]]),
  };
}

test('the history of a client comes from comparing one status with the next', async () => {
  let status = statusWith(1, [1, 2]);
  const history = new ClusterHistory(async () => status);
  await history.status();
  status = statusWith(2, [2]);
  await history.status(0);
  history.close();
  assert.equal(
    history.shown(status).events.map(({ type, broker }) => `${type} ${broker}`),
    ['left 1', 'elected 2', 'broker 1'],
  );
});

test('the elections of thousands of partitions leave the event that caused them, and each finds its own', () => {
  const events = new EventEmitter();
  const status = statusWith(2, [2]);
  const history = new ClusterHistory(async () => status, events as unknown as Cluster);
  events.emit('broker', { broker: 1, state: 'failed', previous: 'running' });
  for (let partition = 2_000; partition >= 0; partition--)
    events.emit('leader', { topic: 't', partition, leader: 2, previous: 1 });
  history.close();
  assert.equal(events.eventNames(), []);
  const described = (id: number) =>
    history
      .shown(status, { ...status.partitions[0], id })
      .events.map((each) => ('first' in each ? each.first : each.state));
  assert.equal([described(0), described(2_001)], [['t-0', 'failed'], ['failed']]);
});

test('looking at a queue that was deleted does not create it again', async () => {
  const queue = open({}, 'deleted');
  await queue.ready();
  const given = createConsole(queue);
  await cluster.admin.deleteTopic('deleted');
  const query = encodeURIComponent('{"queue":"deleted","filter":{},"id":"a"}');
  for (const name of ['overview', 'queue', 'jobs', 'job', 'schedules'])
    await given.fetch(new Request(`http://127.0.0.1/?call=${name}&with=${query}`));
  await given.close();
  assert.not((await cluster.admin.listTopics()).includes('deleted'));
});

test.run();
