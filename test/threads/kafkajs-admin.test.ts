// What kafkajs's admin client does, with its default settings.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { numbered } from '../cluster/helpers.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { withCluster } from './fixtures.ts';

/** The type of a resource, whose name kafkajs exports in a way that modules cannot import. */
const TOPIC = 2;

test('kafkajs creates, describes, changes and deletes topics, and manages offsets', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const admin = newKafka(cluster.addresses).admin();
    await admin.connect();
    const topic = 'orders';
    const configEntries = [{ name: 'retention.ms', value: '3600000' }];
    assert.is(await admin.createTopics({ topics: [{ topic, numPartitions: 2, configEntries }] }), true);
    assert.is(await admin.createTopics({ topics: [{ topic }] }), false);
    assert.equal((await admin.listTopics()).sort(), ['orders', 't']);
    assert.is((await admin.describeCluster()).brokers.length, 3);
    await admin.createPartitions({ topicPartitions: [{ topic, count: 3 }] });

    const resource = { type: TOPIC, name: topic };
    await admin.alterConfigs({
      validateOnly: false,
      resources: [{ ...resource, configEntries: [{ name: 'segment.ms', value: '60000' }] }],
    });
    const { resources } = await admin.describeConfigs({ includeSynonyms: false, resources: [resource] });
    const changed = resources[0].configEntries.filter(({ isDefault }) => !isDefault);
    assert.equal(
      changed.map(({ configName, configValue }) => [configName, configValue]),
      [['segment.ms', '60000']],
    );

    await cluster.producer().sendBatch(
      topic,
      numbered(10).map((each) => ({ ...each, partition: 2 })),
    );
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 2, offset: '4' }] });
    const offsets = await admin.fetchTopicOffsets(topic);
    assert.equal(offsets.map(({ partition, low, high }) => [partition, low, high]).sort(), [
      [0, '0', '0'],
      [1, '0', '0'],
      [2, '4', '10'],
    ]);
    await admin.deleteTopics({ topics: [topic] });
    assert.equal(await admin.listTopics(), ['t']);
    await admin.disconnect();
  }));

test.run();
