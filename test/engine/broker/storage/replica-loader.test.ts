import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ReplicaLoader } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import type { PartitionAssignment } from '../../../../src/engine/shared/control-messages.ts';
import { threadEnvironment } from '../../coordinator/environment-fixtures.ts';
import { withDirectory } from '../../data-directory/directory-fixtures.ts';

/** The state of a replica that the metadata know of, and whose directory is missing. */
async function openMissing(epoch: number, others: Partial<PartitionAssignment>): Promise<string> {
  let state = '';
  await withDirectory(async (path) => {
    const logDir = { path, isTemporary: false };
    const data = { id: 1, durability: 'os', logDir } as const;
    const opening = new ReplicaLoader(data, threadEnvironment, () => {}, undefined);
    opening.expect(1);
    const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr: [1, 2], leader: -1, epoch };
    const topic = { config: topicConfig({}), topicId: 'AAAAAAAAAAAAAAAAAAAAAA' };
    const { opened } = await opening.open({ info, ...topic, isKept: true, ...others });
    opening.disk.closeAll();
    assert.is(existsSync(join(path, 't-0')), opened.state === 'online');
    state = opened.state;
  });
  return state;
}

test('a missing directory is corruption once the partition has had a second leader epoch', async () => {
  assert.is(await openMissing(1, {}), 'damaged');
  assert.is(await openMissing(0, {}), 'online');
});

test('a missing directory is not corruption if the topic was never announced, whatever its leader epoch', async () => {
  assert.is(await openMissing(1, { isUnseen: true }), 'online');
  assert.is(await openMissing(3, { isUnseen: true }), 'online');
});

test.run();
