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
import { Brokers } from './broker-fixtures.ts';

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
      return { tick, close: () => undefined } as unknown as BrokerExtension;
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
    const { info } = brokers.replica(1, 0);
    assert.equal(await seenAfter(broker.configure([0], topicConfig(queue))), [3]);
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

test.run();
