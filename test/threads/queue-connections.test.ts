// time limit: 60 s
// Workers in other processes, whose connections end.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect as connectSocket, createServer, type Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, connect } from '../../src/index.ts';
import { freePorts, sleep, until } from './fixtures.ts';

const LEASE_MS = 60_000;

/** Takes a job, and never ends it. */
const WORKER = `
  import { connect } from ${JSON.stringify(new URL('../../src/index.js', import.meta.url).href)};
  const client = await connect({ brokers: process.argv.slice(1) });
  client.queue('q', { leaseMs: ${LEASE_MS} }).process(() => {
    console.log('begun');
    return new Promise(() => undefined);
  });
`;

test('the jobs of a process that was killed go to others long before their leases end', async () => {
  const cluster = await Cluster.start({ brokers: 1, durability: 'memory', listen: { port: 0 } });
  const queue = cluster.queue<string>('q');
  await queue.send('a');
  const args = ['--input-type=module', '--eval', WORKER, ...cluster.addresses];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  await once(child.stdout, 'data');
  child.kill('SIGKILL');
  const [job] = await queue.receive({ waitMs: 20_000 });
  assert.equal([job?.value, job?.attempt], ['a', 2]);
  await job.ack();
  await cluster.close();
});

test('a new queue is created although the broker that was asked ends without a response', async () => {
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory', listen: { port: 0 } });
  const client = await connect({ brokers: cluster.addresses });
  const controller = cluster.status().quorum.leaderId as number;
  // The creation waits for it.
  const hanging = (controller % 3) + 1;
  await cluster.faults.pause(hanging);
  const sent = client.queue('new').send('a');
  await sleep(200);
  await cluster.faults.kill(controller);
  await cluster.faults.resume(hanging);
  assert.type(await sent, 'string');
  await client.close();
  await cluster.close();
});

test('a worker that loses its connection for a moment keeps its jobs', async () => {
  const sockets = new Set<Socket>();
  const port = await freePorts();
  const proxy = createServer((socket) => {
    const other = connectSocket(port, '127.0.0.1');
    for (const each of [socket, other]) {
      sockets.add(each);
      each.on('error', () => undefined).on('close', () => sockets.delete(each));
    }
    socket.pipe(other).pipe(socket);
  }).listen(0, '127.0.0.1');
  await once(proxy, 'listening');
  const advertise = `127.0.0.1:${(proxy.address() as { port: number }).port}`;
  const cluster = await Cluster.start({ brokers: 1, durability: 'memory', listen: { port, advertise } });
  const client = await connect({ brokers: [advertise] });
  const queue = client.queue<string>('q', { leaseMs: LEASE_MS });
  let finish: () => void = () => undefined;
  const worker = queue.process(
    () =>
      new Promise<void>((resolve) => {
        finish = resolve;
      }),
  );
  await queue.send('a');
  await until('it is begun', () => worker.running === 1);
  // The worker has told its leader that it is there.
  await new Promise((resolve) => setTimeout(resolve, 500));
  for (const socket of sockets) socket.destroy();
  assert.equal(await cluster.queue('q').receive({ waitMs: 8_000 }), []);
  finish();
  await queue.idle();
  assert.is((await queue.stats()).donePerMinute, 1);
  await client.close();
  await cluster.close();
  proxy.close();
});

test.run();
