// Brokers that come and go, with new shared memory for every incarnation.
// time limit: 90 s
// real threads

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ASLEEP } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { topicDefaults } from '../../../src/engine/common/config.ts';
import { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { openDataDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { until } from '../../threads/fixtures.ts';
import { clusterEnvironment } from './environment-fixtures.ts';

async function withCoordinator(
  brokers: number,
  run: (coordinator: Coordinator) => Promise<void>,
): Promise<void> {
  const directory = await openDataDirectory(undefined, 'memory', brokers);
  const config = topicDefaults('memory');
  const coordinator = await Coordinator.start({
    environment: clusterEnvironment,
    durability: 'memory',
    directory,
    brokers,
    controllers: undefined,
    config,
  });
  try {
    await run(coordinator);
  } finally {
    await coordinator.close();
  }
}

test('no ring reaches the thread of a broker while it ends, and its successor can sleep again', () =>
  withCoordinator(1, async ({ arena: { int32 }, brokers, lifecycle }) => {
    const bell = brokers.get(1).addresses.bell / 4;
    const canBeWoken = (): boolean => Atomics.load(int32, bell) === ASLEEP;
    await until('the broker sleeps', canBeWoken);
    const killed = lifecycle.kill(1);
    assert.not(canBeWoken());
    assert.is(Atomics.notify(int32, bell), 0);
    await killed;
    // A thread that has exited must leave the bell open.
    await lifecycle.kill(1);
    await lifecycle.start(1);
    await until('its successor sleeps', canBeWoken);
  }));

test('restarts do not make the shared memory grow', () =>
  withCoordinator(2, async (coordinator) => {
    const { client } = await coordinator.attachments.attach();
    await coordinator.topicChanges.create('t', { partitions: 3, replicationFactor: 2 });
    let early = 0;
    for (let n = 0; n < 30; n++) {
      const broker = 1 + (n % 2);
      await coordinator.lifecycle.kill(broker);
      await coordinator.lifecycle.start(broker);
      await coordinator.attachments.link(client, broker);
      if (n === 9) early = coordinator.arena.buffer.byteLength;
    }
    assert.is(coordinator.arena.buffer.byteLength, early);
  }));

test('brokers that are added and removed leave no shared memory behind', () =>
  withCoordinator(1, async (coordinator) => {
    let early = 0;
    for (let n = 0; n < 15; n++) {
      assert.is(await coordinator.lifecycle.add(), 2);
      assert.is(await coordinator.lifecycle.remove(2), undefined);
      if (n === 4) early = coordinator.arena.buffer.byteLength;
    }
    assert.is(coordinator.arena.buffer.byteLength, early);
    assert.equal(coordinator.brokers.ids, [1]);
  }));

test.run();
