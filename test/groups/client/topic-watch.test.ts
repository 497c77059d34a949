import { setImmediate as settle } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Session } from '../../../src/engine/client/session.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { throttleWarnings } from '../../../src/engine/common/retry.ts';
import { TopicWatch } from '../../../src/groups/client/topic-watch.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';

const denied = () => Promise.reject(new TidemarkError('TOPIC_AUTHORIZATION_FAILED', 'Not this one.'));
const silent = () => new Promise<undefined>(() => undefined);

/** Watches 'known', which has two partitions, and 'other', whose lookups `cluster.find` responds to. */
function watchWith(find: () => Promise<undefined>) {
  const clock = new FakeClock();
  const cluster = { find, lookups: 0 };
  const metadata = {
    known: (name: string) => (name === 'known' ? { partitions: [{}, {}] } : undefined),
    find: () => {
      cluster.lookups++;
      return cluster.find();
    },
    names: async () => [],
  };
  const session = { clock, metadata, isOpen: true, topicId: () => 'id' } as unknown as Session;
  const [warnings, changes]: unknown[][] = [[], []];
  const watch = new TopicWatch(session, ['known', 'other'], [], {
    onChange: (counts) => changes.push(counts),
    warn: throttleWarnings(clock, ({ code }) => warnings.push(code)),
  });
  const pass = async (milliseconds: number): Promise<void> => {
    for (let passedMs = 0; passedMs < milliseconds; passedMs += 250) {
      await settle();
      clock.advance(250);
    }
  };
  return { watch, cluster, warnings, changes, pass };
}

for (const [find, code] of [
  [denied, 'TOPIC_AUTHORIZATION_FAILED'],
  [silent, 'REQUEST_TIMED_OUT'],
] as const) {
  test(`a lookup that is ${find.name} warns ${find === denied ? 'at once' : 'after five seconds'}`, async () => {
    const { warnings, pass } = watchWith(find);
    await pass(4_000);
    assert.equal(warnings, find === denied ? [code] : []);
    await pass(6_000);
    assert.equal(warnings, [code]);
    await pass(20_000);
    assert.equal(warnings, [code]);
  });

  test(`after close(), a lookup that is ${find.name} is not repeated, and does not warn`, async () => {
    const { watch, cluster, warnings, pass } = watchWith(find);
    await pass(1_000);
    watch.close();
    warnings.length = 0;
    const { lookups } = cluster;
    void watch.refresh();
    await pass(70_000);
    assert.equal([cluster.lookups, warnings], [lookups, []]);
  });
}

test('a topic is reported although the lookup of another has failed when it was first seen', async () => {
  const { cluster, changes, pass } = watchWith(denied);
  await pass(250);
  cluster.find = async () => undefined;
  await pass(1_000);
  assert.equal(changes, [new Map([['known', 2]])]);
});

test.run();
