// The other end of the scenarios over TCP: node server-child.js BROKERS, or 0 for a bare server.
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Cluster } from '../src/index.ts';
import { FrameReader } from '../src/kafka/protocol/frames.ts';
import { TOPIC } from './cluster-scenario.ts';
import { ERROR_CODE_AT } from './connections.ts';
import { replicasEqual } from './verify.ts';

interface Served {
  /** The address of each partition's leader. */
  readonly leaders: readonly string[];
  verify(acknowledged: number): Promise<boolean>;
  close(): Promise<void>;
}

/** One thread that answers each frame with the same bytes, as many as a broker's response has. */
async function bareServer(): Promise<Served> {
  const response = Buffer.alloc(ERROR_CODE_AT + 36);
  response.writeInt32BE(response.length - 4);
  let frames = 0;
  const server = createServer({ noDelay: true }, (socket) => {
    const reader = new FrameReader(1 << 20, () => {
      frames++;
      socket.write(response);
    });
    socket.on('data', (bytes) => reader.push(bytes)).on('error', () => undefined);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    leaders: [`127.0.0.1:${(server.address() as AddressInfo).port}`],
    verify: async (acknowledged) => frames === acknowledged,
    close: async () => undefined,
  };
}

async function brokers(count: number): Promise<Served> {
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-bench-'));
  const cluster = await Cluster.start({ brokers: count, dataDir, listen: { port: 0 } });
  await cluster.admin.createTopic(TOPIC, { partitions: 3, replicationFactor: count });
  const { brokers, topics } = cluster.status();
  const addressOf = (leader: number): string =>
    cluster.addresses[brokers.findIndex(({ id }) => id === leader)];
  return {
    leaders: topics[0].partitions.map(({ leader }) => addressOf(leader)),
    verify: (acknowledged) => replicasEqual(cluster, TOPIC, acknowledged),
    close: () => cluster.close().finally(() => rmSync(dataDir, { recursive: true, force: true })),
  };
}

// Ctrl-C ends the parent, whose disconnect ends this process in order.
process.on('SIGINT', () => undefined);
const count = Number(process.argv[2]);
const served = await (count === 0 ? bareServer() : brokers(count));
process.on('message', async (acknowledged: number) => process.send?.(await served.verify(acknowledged)));
process.on('disconnect', () => served.close().finally(() => process.exit()));
process.send?.(served.leaders);
