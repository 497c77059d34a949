import { connect as connectSocket, type Socket } from 'node:net';
import * as assert from 'uvu/assert';
import { type Cluster, connect } from '../../../src/index.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { numbered } from '../../cluster/helpers.ts';
import { sleep, until, withCluster } from '../../threads/fixtures.ts';
import { encodeRequest, WireClient } from '../../threads/wire-client.ts';

const PARTITIONS = 5_000;
const CONNECTIONS = 500;
const EVERYTHING = encodeRequest(metadata, 12, { topics: null });
/** More than a broker keeps for one connection. */
const UNREAD_REQUESTS = 100;
export const FLOOD_TIMEOUT_MS = 120_000;

export function socketTo({ addresses }: Cluster, allowHalfOpen = false): Socket {
  const [host, port] = addresses[0].split(':');
  const socket = connectSocket({ host, port: Number(port), allowHalfOpen });
  return socket.on('error', () => undefined);
}

/**
 * Floods a cluster, while `run` runs each round trip of a client that writes and reads. `afterwards` runs while the rude
 * clients are still connected.
 */
export const besideRudeClients = (
  run: (roundTrip: () => Promise<void>) => Promise<void>,
  afterwards?: () => Promise<void>,
): Promise<void> =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    await cluster.admin.createTopic('wide', { partitions: PARTITIONS, replicationFactor: 1 });
    const client = await connect({ brokers: cluster.addresses });
    const producer = client.producer();
    let offset = 0;
    let isOver = false;
    const working = (async () => {
      while (!isOver) {
        await run(async () => {
          await producer.sendBatch('t', numbered(10));
          offset = (await client.read('t', { partition: 0, offset, waitMs: 10_000 })).nextOffset;
        });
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
    assert.is(
      cluster.status().brokers.every(({ state }) => state === 'running'),
      true,
    );
    await afterwards?.();
    for (const socket of [...silent, ...slow, ...half]) socket.destroy();
    await Promise.all(many.map((each) => each.close()));
    await client.close();
  });
