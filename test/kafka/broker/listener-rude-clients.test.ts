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

/** The slow clients read another chunk whenever this many more of them have been served. */
const CLIENTS_PER_READ = 30;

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
      return socket.on('data', () => socket.pause());
    });
    // The broker's progress paces the clients. With a timer, they would keep up with a broker on a slow machine.
    let served = 0;
    for (const socket of slow)
      socket.once('data', () => {
        if (++served % CLIENTS_PER_READ === 0) for (const each of slow) each.resume();
      });
    const watchMemoryUntil = (what: string, holds: () => boolean): Promise<void> =>
      until(
        what,
        () => {
          const grown = process.memoryUsage.rss() - before;
          assert.ok(grown < 3 * LISTENER_BUFFER_BYTES, `${grown >> 20} MiB`);
          return holds();
        },
        FLOOD_TIMEOUT_MS,
      );
    try {
      await watchMemoryUntil('each client has been served or disconnected', () =>
        slow.every(({ bytesRead, destroyed }) => bytesRead > 0 || destroyed),
      );
      // The clients must stay connected for this, because their first responses can fit into the kernel's buffers.
      await watchMemoryUntil('the broker reports its limit', () =>
        warnings.some((text) => text.includes(`${LISTENER_BUFFER_BYTES} bytes`)),
      );
    } finally {
      for (const socket of slow) socket.destroy();
    }
  }));

test.run();
