import { setImmediate as settle } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerExtension } from '../../../src/engine/broker/broker-services.ts';
import { PeerMessages } from '../../../src/engine/broker/peer-messages.ts';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { DiskError } from '../../../src/engine/log/files/disk.ts';
import { apiVersions } from '../../../src/kafka/protocol/cluster.ts';
import { isQueue } from '../../../src/queue/core/topic-policy.ts';
import { FakeClock } from '../coordinator/environment-fixtures.ts';
import { Brokers, withBrokers } from './broker-fixtures.ts';

test('the extension is loaded and ticked whenever its broker starts or stops leading a queue', async () => {
  /** The leader epochs of the queues that the broker led at the last tick. */
  let seen: number[] | undefined;
  const brokers = new Brokers({
    // This clock never advances, so there is no periodic tick.
    clock: new FakeClock(),
    loadExtension: async ({ id, replicas }) => {
      const tick = (): boolean => {
        if (id !== 1) return false;
        seen = replicas.flatMap((each) =>
          each?.isLeader === true && each.state === 'online' && isQueue(each.config) ? each.info.epoch : [],
        );
        return false;
      };
      return { tick, hasSockets: true, close: () => undefined } as unknown as BrokerExtension;
    },
  });
  const broker = brokers.get(1);
  const seenAfter = async (change: unknown): Promise<number[] | undefined> => {
    await change;
    await settle();
    return seen;
  };
  try {
    const queue = { 'cleanup.policy': 'queue' } as const;
    assert.is(await seenAfter(brokers.addPartition()), undefined);
    assert.is(broker.messages.hasSockets, false);
    const { info } = brokers.replica(1, 0);
    assert.equal(await seenAfter(broker.configure([0], topicConfig(queue))), [3]);
    assert.is(broker.messages.hasSockets, true);
    assert.equal(await seenAfter(broker.applyLeaderAndIsr([{ ...info, epoch: 4 }])), [4]);
    assert.equal(await seenAfter(broker.applyLeaderAndIsr([{ ...info, leader: -1, epoch: 5 }])), []);
    assert.equal(await seenAfter(broker.applyLeaderAndIsr([{ ...info, epoch: 6 }])), [6]);
    assert.equal(await seenAfter(brokers.addPartition(queue)), [6, 3]);
    assert.equal(await seenAfter(broker.remove([0], false)), [3]);
    assert.equal(await seenAfter(broker.logs.handleError(new DiskError('write', 'log', 'EIO'))), []);
  } finally {
    brokers.close();
  }
});

test("a broker's request to itself times out if its handler does not respond", async () => {
  const clock = new FakeClock();
  const messages = new PeerMessages({ id: 1, clock, serveMessage: () => undefined }, () => false);
  const response = messages.request(1, apiVersions, {}, { version: 0, timeoutMs: 500 });
  clock.advance(499);
  assert.is(await Promise.race([response, settle('waiting')]), 'waiting');
  clock.advance(1);
  assert.is(await response, undefined);
});

test('within a minute a broker warns once of each kind, and of at most ten kinds', () =>
  withBrokers({ count: 1 }, (brokers) => {
    const warned = (kinds: string): string => {
      for (const kind of kinds) brokers.get(1).warn(kind, kind);
      const warnings = brokers.notifications.splice(0) as { message: string }[];
      return warnings.map(({ message }) => message).join('');
    };
    assert.is(warned('aabcdefghijk'), 'abcdefghij');
    brokers.clock.advance(59_999);
    assert.is(warned('ka'), '');
    brokers.clock.advance(1);
    assert.is(warned('ka'), 'ka');
  }));

test('a broker loads the extension with its first replica of an internal topic, before any request', async () => {
  const loaded: number[] = [];
  const loadExtension = async ({ id }: { id: number }) => {
    loaded.push(id);
    return { tick: () => false } as unknown as BrokerExtension;
  };
  await withBrokers({ loadExtension }, (brokers) => {
    brokers.addPartition({}, { 2: { topic: '__consumer_offsets' } });
    assert.equal(loaded, [2]);
  });
});

test.run();
