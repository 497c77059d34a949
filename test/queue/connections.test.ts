// Workers over TCP: their leases, and connections that end.
// time limit: 120 s
// only in test:all: it waits for leases and reconnections
import { once } from 'node:events';
import { type AddressInfo, connect as connectSocket, createServer, type Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { withSharing } from '../cluster/processes/process-fixtures.ts';
import { freePorts, sleep, until } from '../threads/fixtures.ts';
import { countsOf, eventsOf, fieldsOf, HeldJobs, HOUR, shareCluster, untilState } from './api-fixtures.ts';

/** The proxy asks this for each piece of a response. If it is lost, its connection ends. */
let isLost = (_: Buffer): boolean => false;
const sockets = new Set<Socket>();
const port = await freePorts();
const proxy = createServer((client) => {
  const broker = connectSocket(port, '127.0.0.1');
  const end = (): void => {
    sockets.delete(client.destroy());
    broker.destroy();
  };
  sockets.add(client);
  for (const each of [client, broker]) each.setNoDelay().on('error', end).on('close', end);
  client.pipe(broker).on('data', (bytes) => (isLost(bytes) ? end() : client.write(bytes)));
}).listen(0, '127.0.0.1');
await once(proxy, 'listening');
const advertise = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
const { open } = await shareCluster({ listen: { port, advertise } });
const remote = await connect({ brokers: [advertise] });
test.after(async () => {
  await remote.close({ timeoutMs: 0 });
  proxy.close();
});

test('although responses are lost, each call takes effect once, each job runs once, and each event comes once', async () => {
  const queue = remote.queue<number>('lossy', { attempts: 1, leaseMs: HOUR });
  const events = await eventsOf(queue);
  const runs: number[] = [];
  queue.process(({ value }) => runs.push(value), { concurrency: 3 });
  await queue.ready();
  let pieces = 0;
  isLost = () => ++pieces % 13 === 0;
  const expected: string[] = [];
  try {
    for (let value = 0; value < 30; value++) {
      const id = await queue.send(value);
      assert.is(await queue.result(id), value + 1);
      assert.is(await queue.remove(id), true);
      expected.push(`completed ${id}`, `removed ${id}`);
    }
  } finally {
    isLost = () => false;
  }
  await queue.close();
  assert.equal([runs.length, events], [30, expected]);
});

test('a worker keeps its job beyond leaseMs, across a reconnection, and while it closes', async () => {
  const local = open();
  const queue = remote.queue<string>(local.name, { leaseMs: 3_000 });
  const held = new HeldJobs();
  const worker = queue.process(held.handler);
  const id = await queue.send('a');
  await held.started(1);
  local.process(() => 'stolen');
  const closed = worker.close();
  for (const socket of sockets) socket.destroy();
  await sleep(4_000);
  held.settle('a', 'kept');
  await closed;
  assert.equal(await fieldsOf(local, id, 'result', 'stalls'), ['kept', 0]);
  await queue.close();
});

test('the job of a worker that was killed goes to another long before its lease ends', () =>
  withSharing(async ({ spawn }) => {
    const queue = open();
    const id = await queue.send('a');
    const peer = spawn();
    await peer.run(`const client = await connect({ brokers: ['${advertise}'] });
      await new Promise((resolve) => client.queue('${queue.name}', { leaseMs: ${HOUR} }).process(
        (job) => new Promise(() => job.progress('started').then(resolve))))`);
    await peer.kill();
    await untilState(queue, id, 'waiting');
    assert.equal(await fieldsOf(queue, id, 'attempts', 'stalls'), [0, 1]);
    await until('the worker is forgotten', async () => (await queue.stats()).workers === 0);
    assert.equal(await countsOf(queue), { waiting: 1 });
  }));

test.run();
