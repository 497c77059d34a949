import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerServices } from '../../../src/engine/broker/broker-services.ts';
import { ThreadMetadataCache } from '../../../src/engine/broker/metadata-cache.ts';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { systemPlatform } from '../../../src/engine/platform/system.ts';
import { AttachServer, newClusterHandle } from '../../../src/engine/shared/attach-channel.ts';
import { writeMarkers } from '../../../src/transactions/broker/marker-writer.ts';

const NONE = 0;

interface Request {
  readonly markers: readonly { readonly topics: readonly { readonly partitionIndexes: number[] }[] }[];
}

/** A topic with so many partitions. Broker 7 leads them. */
function topicWith(partitions: number) {
  const infos = Array.from({ length: partitions }, (_, partition) => ({ topic: 't', partition, leader: 7 }));
  return { name: 't', topicId: 'id', partitions: infos };
}

/** Ends a transaction in two partitions of a topic, and returns which of them were told. */
async function markedAfter(view: number, now: number): Promise<number[]> {
  const server = new AttachServer(systemPlatform, newClusterHandle(crypto.randomUUID()), (request) =>
    request === 'view'
      ? {
          clusterId: 'c',
          config: {},
          brokers: [],
          access: { acls: [] },
          topics: [topicWith(view)],
          version: 1,
        }
      : { version: 2, topic: topicWith(now) },
  );
  const metadata = await ThreadMetadataCache.open(server.handle, systemPlatform);
  const marked: number[] = [];
  const request = async (leader: number, _api: unknown, { markers: [{ topics }] }: Request) => {
    assert.is(leader, 7);
    marked.push(...topics[0].partitionIndexes);
    const partitions = topics[0].partitionIndexes.map((partitionIndex) => ({
      partitionIndex,
      errorCode: NONE,
    }));
    return { markers: [{ producerId: 1, topics: [{ name: 't', partitions }] }] };
  };
  const broker = { clock: systemClock, metadata: async () => metadata, peerMessages: { request } };
  const marker = { producerId: 1, producerEpoch: 1, isCommit: true, version: 2 };
  const topics = [{ topic: 't', partitions: [0, 1] }];
  try {
    await writeMarkers(broker as unknown as BrokerServices, { ...marker, topics }, 0, () => true);
  } finally {
    metadata.close();
    server.close();
  }
  return marked;
}

test('a transaction also ends in a partition of which its coordinator has not heard yet', async () => {
  assert.equal(await markedAfter(1, 2), [0, 1]);
});

test('a partition that is gone needs no marker', async () => {
  assert.equal(await markedAfter(1, 1), [0]);
});

test('a partition that has no leader for long is asked less often', async () => {
  const pauses: number[] = [];
  let nowMs = 0;
  const schedule = (milliseconds: number, done: () => void): void => {
    pauses.push(milliseconds);
    nowMs += milliseconds;
    done();
  };
  const broker = {
    clock: { schedule, every: () => () => undefined, nowMs: () => nowMs },
    metadata: async () => ({ find: async () => topicWith(1) }),
    peerMessages: { request: async () => undefined },
  };
  const topics = [{ topic: 't', partitions: [0] }];
  const marker = { producerId: 1, producerEpoch: 1, isCommit: true, version: 2, topics };
  await writeMarkers(broker as unknown as BrokerServices, marker, 0, () => nowMs < 10_000);
  assert.is(pauses[0], 20);
  assert.is(pauses.at(-1), 500);
});

test.run();
