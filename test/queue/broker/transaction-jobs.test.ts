import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { JobState } from '../../../src/queue/protocol/queues.ts';
import { leadAnew, values, withQueue } from './queue-fixtures.ts';

test('jobs of a transaction are there once it is committed, and never if it is aborted', () =>
  withQueue(async (stage) => {
    await stage.send(['a', { value: 'urgent', priority: 5 }], 0, 0, [7, 0]);
    await stage.send(['lost'], 0, 0, [8, 0]);
    await stage.send(['b']);
    const worker = stage.worker();
    assert.equal(values(await worker.receive()), ['b'], 'others do not wait for it');
    assert.is((await worker.find(0)).state, -1, 'it is no job yet');
    await stage.send(['c'], 0, 0, [7, 2]);
    await stage.endTransaction(8, false);
    leadAnew(stage);
    assert.equal(await worker.receive(), []);
    await stage.endTransaction(7, true);
    assert.is((await worker.find(0)).state, JobState.WAITING);
    assert.equal(values(await worker.receive()), ['urgent', 'a', 'c']);
    leadAnew(stage);
    assert.equal(await worker.receive(), []);
  }));

test.run();
