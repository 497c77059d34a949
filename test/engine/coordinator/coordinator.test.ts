// Start and end of a cluster in a process that has nothing else to do.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicDefaults } from '../../../src/engine/common/config.ts';
import { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { openDataDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { clusterEnvironment } from './environment-fixtures.ts';

test('a start keeps the process alive before there are brokers, and a close until its last step', async () => {
  /** Timers that keep the process alive. */
  const kept = new Set<object>();
  const clock = {
    ...systemClock,
    scheduleKept: (delayMs: number, callback: () => void) => {
      const timer = {};
      kept.add(timer);
      const cancel = systemClock.scheduleKept(delayMs, () => {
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

test.run();
