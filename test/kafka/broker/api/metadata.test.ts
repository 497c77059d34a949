import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { MetadataCache } from '../../../../src/engine/broker/api/log-services.ts';
import { errorNumber, TidemarkError } from '../../../../src/engine/common/errors.ts';
import { findTopic } from '../../../../src/kafka/broker/api/metadata.ts';

/** A broker that has heard of no topic. */
function unawareBroker(find: MetadataCache['find']): MetadataCache {
  return { topics: new Map(), brokers: new Map(), find } as Partial<MetadataCache> as MetadataCache;
}

test('a topic that was created through another broker is found before this one has heard of it', async () => {
  const created = { name: 't', topicId: 'id', partitions: [] };
  const cluster = unawareBroker(async (name) => (name === 't' ? (created as never) : undefined));
  assert.is((await findTopic(cluster, 't')).name, 't');
  assert.not('errorCode' in (await findTopic(cluster, 't')));
  assert.equal(await findTopic(cluster, 'u'), {
    name: 'u',
    errorCode: errorNumber('UNKNOWN_TOPIC_OR_PARTITION'),
  });
});

test('clients try again when it is not known whether a topic exists', async () => {
  const cluster = unawareBroker(() => Promise.reject(new TidemarkError('REQUEST_TIMED_OUT', 'No response.')));
  assert.equal(await findTopic(cluster, 't'), { name: 't', errorCode: errorNumber('LEADER_NOT_AVAILABLE') });
});

test.run();
