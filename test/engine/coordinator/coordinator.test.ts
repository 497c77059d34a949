// Start and end of a cluster in a process that has nothing else to do.
// real threads

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicDefaults } from '../../../src/engine/common/config.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { Coordinator, ProducerIds } from '../../../src/engine/coordinator/coordinator.ts';
import { openDataDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { clusterEnvironment } from './environment-fixtures.ts';

test('a start keeps the process alive before there are brokers, and a close until its last step', async () => {
  /** Timers that keep the process alive. */
  const kept = new Set<{ callback(): void }>();
  const clock = {
    ...systemClock,
    scheduleKeepAlive: (delayMs: number, callback: () => void) => {
      const timer = { callback };
      kept.add(timer);
      const cancel = systemClock.scheduleKeepAlive(delayMs, () => {
        kept.delete(timer);
        callback();
      });
      return () => {
        kept.delete(timer);
        cancel();
      };
    },
  };
  const directory = await openDataDirectory(undefined, 'memory', 1, undefined);
  const close = directory.close.bind(directory);
  const openVoterFiles = directory.openVoterFiles.bind(directory);
  let keptAtFirst = 0;
  let keptAtLast = 0;
  directory.openVoterFiles = async (broker) => {
    const files = await openVoterFiles(broker);
    keptAtFirst = kept.size;
    return files;
  };
  directory.close = () => {
    keptAtLast = kept.size;
    // A close that outlasts its timer goes on.
    for (const { callback } of kept) callback();
    return close();
  };
  const coordinator = await Coordinator.start({
    durability: 'memory',
    directory,
    brokers: 1,
    controllers: undefined,
    config: topicDefaults('memory'),
    environment: { ...clusterEnvironment, clock },
  });
  assert.ok(keptAtFirst > 0, 'the process could have ended during the start');
  await coordinator.close();
  assert.ok(keptAtLast > 0, 'the process could have ended during the close');
  assert.is(kept.size, 0);
});

test('concurrent callers get different ids, from one block after the other', async () => {
  let blocks = 0;
  const ids = new ProducerIds(async () => ({ first: 10 * ++blocks, count: 3 }));
  const given = await Promise.all(Array.from({ length: 7 }, () => ids.next()));
  assert.equal(
    given.map(({ producerId }) => producerId),
    [10, 11, 12, 20, 21, 22, 30],
  );
  assert.ok(given.every(({ producerEpoch }) => producerEpoch === 0));
  assert.is(blocks, 3);
});

test('an allocation is repeated if its broker was registered anew meanwhile', async () => {
  let tries = 0;
  const ids = new ProducerIds(async () => {
    if (++tries < 3) throw new TidemarkError('STALE_BROKER_EPOCH', 'It was registered anew.');
    return { first: 5, count: 1 };
  });
  assert.is((await ids.next()).producerId, 5);
});

test('a failed allocation rejects all waiting callers, and the next caller tries again', async () => {
  let hasQuorum = false;
  const ids = new ProducerIds(async () => {
    if (!hasQuorum) throw new TidemarkError('NOT_CONTROLLER', 'There is no quorum.');
    return { first: 1, count: 1 };
  });
  const rejected = await Promise.allSettled([ids.next(), ids.next()]);
  for (const each of rejected) assert.is(each.status === 'rejected' && each.reason.code, 'NOT_CONTROLLER');
  hasQuorum = true;
  assert.is((await ids.next()).producerId, 1);
});

test.run();
