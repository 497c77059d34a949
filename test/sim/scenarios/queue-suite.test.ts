// time limit: 180 s
// more tests in: test/queue/suite
// The suite of test/queue/suite on Tidemark's own backend. Each check has a cluster of its own.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { QueueOptions } from '../../../src/index.ts';
import { assertTable, CHECKS } from '../../queue/suite/suite.ts';
import { runCheck } from '../../queue/suite/trial.ts';
import { isQuick } from '../../tools/quick.ts';
import { withQueues } from './queue-fixtures.ts';

for (const { name, check } of CHECKS.filter((each) => !each.check.isReal && !(isQuick && each.check.isSlow)))
  test(name, () =>
    withQueues({}, async ({ cluster }) => {
      async function open<Value, Result>(topic: string, options: QueueOptions<Value>) {
        const queue = cluster.queue<Value, Result>(topic, options);
        await queue.ready();
        return queue;
      }
      assert.is(await runCheck(check, { name: 'data directory', client: cluster, open }, 'q'), 'yes');
    }),
  );

test('the table of the guide says that a data directory has each feature', () =>
  assertTable('data directory', () => 'yes'));

test.run();
