// The other end of the scenarios over TCP. Its argument is a ClusterSetting as JSON; with no brokers, it is a bare server.
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { FrameSplitter } from '../src/kafka/protocol/frames.ts';
import { BenchCluster, type ClusterSetting, PARTITIONS } from './bench-cluster.ts';
import type { Server, ServerRequest } from './tcp-scenario.ts';

type Served = Required<Omit<Server, 'pids'>>;

/** A broker's response to one record has about as many bytes. */
const RESPONSE_BYTES = 64;

/** One thread that answers each frame with zeros, which a thin client reads as an acknowledgement. */
async function bareServer(): Promise<Served> {
  const response = Buffer.alloc(RESPONSE_BYTES);
  response.writeInt32BE(response.length - 4);
  let frames = 0;
  const server = createServer({ noDelay: true }, (socket) => {
    const reader = new FrameSplitter(1 << 20, () => {
      frames++;
      socket.write(response);
    });
    socket.on('data', (bytes) => reader.push(bytes)).on('error', () => undefined);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const leaders = Array(PARTITIONS).fill(`127.0.0.1:${(server.address() as AddressInfo).port}`);
  return {
    check: async ({ records }) => {
      frames -= records;
      return { leaders, topic: 'bench-0', maxRecords: Number.MAX_SAFE_INTEGER, isValid: frames === 0 };
    },
    newLags: async () => [],
    close: async () => undefined,
  };
}

async function brokers(setting: ClusterSetting): Promise<Served> {
  const bench = await BenchCluster.start({ ...setting, listen: { port: 0 } });
  const { addresses } = bench.cluster;
  const leaders = Array.from(
    { length: PARTITIONS },
    (_, partition) => addresses[partition % addresses.length],
  );
  const newLags = bench.watchLags();
  return {
    newLags: async () => newLags(),
    check: async (counts, isLast) => {
      bench.count(counts);
      const isValid = isLast
        ? await bench.replaceTopic()
        : await bench.replaceTopicIfLarge().then(() => true);
      return { leaders, topic: bench.topic, maxRecords: bench.maxRecords, isValid };
    },
    close: () => bench.close(),
  };
}

// Ctrl-C ends the parent, whose disconnect ends this process in order.
process.on('SIGINT', () => undefined);
const setting: ClusterSetting = JSON.parse(process.argv[2]);
const served = setting.brokers === 0 ? bareServer() : brokers(setting);
process.on('message', async (request: ServerRequest) => {
  const { check, newLags } = await served;
  const response = await (request.do === 'check' ? check(request.counts, request.isLast) : newLags());
  if (process.connected) process.send?.(response);
});
process.on('disconnect', async () => (await served).close().finally(() => process.exit()));
