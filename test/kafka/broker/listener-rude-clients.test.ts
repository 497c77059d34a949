// Clients that ask for much, read nothing, or send next to nothing: others are served all the same.
// time limit: 240 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LISTENER_BUFFER_BYTES } from '../../../src/kafka/limits.ts';
import { fetch } from '../../../src/kafka/protocol/records.ts';
import { until, withCluster } from '../../threads/fixtures.ts';
import { encodeRequest } from '../../threads/wire-client.ts';
import { besideRudeClients, FLOOD_TIMEOUT_MS, socketTo } from './rude-clients.ts';

test('others write and read meanwhile', () => besideRudeClients((roundTrip) => roundTrip()));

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
