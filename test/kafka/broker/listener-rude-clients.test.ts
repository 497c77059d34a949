// Clients that ask for much, read nothing, or send next to nothing: others are served all the same.
// time limit: 240 s
// real threads
import { connect as connectSocket, type Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Cluster, connect } from '../../../src/index.ts';
import { LISTENER_BUFFER_BYTES } from '../../../src/kafka/limits.ts';
import { fetch } from '../../../src/kafka/protocol/records.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { numbered } from '../../cluster/helpers.ts';
import { sleep, until, withCluster } from '../../threads/fixtures.ts';
import { encodeRequest, WireClient } from '../../threads/wire-client.ts';
import { cpuMs } from '../../tools/cpu-time.ts';

const PARTITIONS = 5_000;
const CONNECTIONS = 500;
const EVERYTHING = encodeRequest(metadata, 12, { topics: null });
/** More than a broker keeps for one connection. */
const UNREAD_REQUESTS = 100;
/** The CPU time of the broker and of its rude clients for which others may wait. It is one or two seconds. */
const LONGEST_CPU_MS = 20_000;
const FLOOD_TIMEOUT_MS = 60_000;

function socketTo({ addresses }: Cluster, allowHalfOpen = false): Socket {
  const [host, port] = addresses[0].split(':');
  const socket = connectSocket({ host, port: Number(port), allowHalfOpen });
  return socket.on('error', () => undefined);
}

/** How much of one core this process takes, with all of its threads. */
async function load(): Promise<number> {
  const [beganCpuMs, beganMs] = [cpuMs(), performance.now()];
  await sleep(1_000);
  return (cpuMs() - beganCpuMs) / (performance.now() - beganMs);
}

test('others write and read meanwhile', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    await cluster.admin.createTopic('wide', { partitions: PARTITIONS, replicationFactor: 1 });
    const client = await connect({ brokers: cluster.addresses });
    const producer = client.producer();
    let longestMs = 0;
    let offset = 0;
    let isOver = false;
    const working = (async () => {
      while (!isOver) {
        const beganMs = cpuMs();
        await producer.sendBatch('t', numbered(10));
        offset = (await client.read('t', { partition: 0, offset, waitMs: 10_000 })).nextOffset;
        longestMs = Math.max(longestMs, cpuMs() - beganMs);
        await sleep(5);
      }
    })();

    // These never read.
    const silent = Array.from({ length: 5 }, () => socketTo(cluster).pause());
    for (const socket of silent) socket.write(Buffer.concat(Array(UNREAD_REQUESTS).fill(EVERYTHING)));
    // These send a request byte by byte, and end their side in the middle of it.
    const slow = Array.from({ length: 20 }, () => socketTo(cluster, true).resume());
    const dripping = (async () => {
      for (const byte of EVERYTHING.subarray(0, -1)) {
        for (const socket of slow) socket.write(Buffer.of(byte));
        await sleep(20);
      }
      for (const socket of slow) socket.end();
    })();
    // These have sent a whole request before that, and get their response.
    const half = Array.from({ length: 20 }, () => socketTo(cluster, true));
    const responded = half.map(async (socket) => {
      let bytes = 0;
      socket.on('data', ({ length }) => {
        bytes += length;
      });
      socket.end(EVERYTHING);
      await until('the response is there', () => socket.readableEnded, FLOOD_TIMEOUT_MS);
      return bytes;
    });
    const many = await Promise.all(
      Array.from({ length: CONNECTIONS }, () => WireClient.connect(cluster.addresses[0])),
    );
    for (const each of many) each.socket.write(EVERYTHING);
    await until(
      'all have their responses',
      () => many.every((each) => each.responded.length === 1),
      FLOOD_TIMEOUT_MS,
    );
    for (const bytes of await Promise.all(responded)) assert.ok(bytes > PARTITIONS * 20);
    await dripping;
    isOver = true;
    await working;
    assert.ok(longestMs < LONGEST_CPU_MS, `others waited for ${longestMs} ms of CPU time`);
    assert.is(
      cluster.status().brokers.every(({ state }) => state === 'running'),
      true,
    );
    // What is half open or unread must not keep a thread busy.
    await until('the threads are idle', async () => (await load()) < 0.15);
    for (const socket of [...silent, ...slow, ...half]) socket.destroy();
    await Promise.all(many.map((each) => each.close()));
    await client.close();
  }));

test('hundreds of clients that read slowly take no more memory than is allowed', () =>
  withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
    const producer = cluster.producer();
    await cluster.admin.createTopic('large', { partitions: 3 });
    const value = Buffer.alloc(1_000_000);
    for (let n = 0; n < 6; n++) await producer.send('large', { partition: n % 3, value });
    const partitions = [0, 1, 2].map((partition) => ({
      partition,
      currentLeaderEpoch: -1,
      fetchOffset: 0,
      partitionMaxBytes: 50 << 20,
    }));
    const asked = {
      replicaId: -1,
      maxBytes: 50 << 20,
      sessionEpoch: -1,
      topics: [{ topic: 'large', partitions }],
    };
    const everything = Buffer.concat(Array(5).fill(encodeRequest(fetch, 11, asked)));
    const warnings: string[] = [];
    process.on('warning', ({ message }) => warnings.push(message));
    const before = process.memoryUsage.rss();
    // One response for each of them is twice as much as the process may grow.
    const slow = Array.from({ length: 270 }, () => {
      const socket = socketTo(cluster);
      socket.write(everything);
      return socket.on('data', () => {
        socket.pause();
        setTimeout(() => socket.resume(), 300);
      });
    });
    try {
      await until(
        'each client has been served or disconnected',
        () => {
          const grown = process.memoryUsage.rss() - before;
          assert.ok(grown < 3 * LISTENER_BUFFER_BYTES, `${grown >> 20} MiB`);
          return slow.every(({ bytesRead, destroyed }) => bytesRead > 0 || destroyed);
        },
        FLOOD_TIMEOUT_MS,
      );
    } finally {
      for (const socket of slow) socket.destroy();
    }
    // Without this, the clients might have asked for too little.
    await until('the broker reports its limit', () =>
      warnings.some((text) => text.includes(`${LISTENER_BUFFER_BYTES} bytes`)),
    );
  }));

test.run();
