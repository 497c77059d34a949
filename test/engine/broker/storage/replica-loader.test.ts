import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ReplicaLoader } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import type { PartitionInfo } from '../../../../src/engine/common/types.ts';
import { partitionDirectoriesIn, partitionOf } from '../../../../src/engine/log/files/file-names.ts';
import { threadEnvironment } from '../../coordinator/environment-fixtures.ts';
import { withDirectory } from '../../data-directory/directory-fixtures.ts';
import { putCheckpoint } from '../../log/partition-fixtures.ts';
import { directoryOfT } from '../broker-fixtures.ts';

/** The state of a replica that the metadata know of, and whose directory is missing. */
async function openMissing(epoch: number, others: Partial<PartitionInfo>): Promise<string> {
  let state = '';
  await withDirectory(async (path) => {
    const logDir = { path, isTemporary: false };
    const data = { id: 1, durability: 'os', logDir } as const;
    const opening = new ReplicaLoader(data, threadEnvironment, () => {}, undefined);
    opening.expect(1);
    const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr: [1, 2], leader: -1, epoch };
    const topic = { config: topicConfig({}), topicId: 'AAAAAAAAAAAAAAAAAAAAAA' };
    const { opened } = await opening.open({ info: { ...info, ...others }, ...topic, isExisting: true });
    opening.disk.closeAll();
    assert.is(existsSync(join(path, directoryOfT())), opened.state === 'online');
    state = opened.state;
  });
  return state;
}

test('a missing directory is a loss unless the partition is new, whatever its leader epoch', async () => {
  for (const epoch of [0, 3]) {
    assert.is(await openMissing(epoch, {}), 'corrupt');
    assert.is(await openMissing(epoch, { isNew: true }), 'online');
  }
});

test('a missing directory causes a warning if it had records, unless its replica is being added again', async () => {
  for (const [end, adding, expected] of [
    [5, [], ['bad-file']],
    [0, [], []],
    [5, [1], []],
  ] as const)
    await withDirectory(async (path) => {
      const types: string[] = [];
      const data = { id: 1, durability: 'os', logDir: { path, isTemporary: false } } as const;
      const loader = new ReplicaLoader(data, threadEnvironment, ({ type }) => types.push(type), undefined);
      putCheckpoint(loader.disk, '', { [directoryOfT()]: { end } });
      const info = {
        id: 0,
        topic: 't',
        partition: 0,
        replicas: [1, 2],
        isr: [2],
        leader: -1,
        epoch: 1,
        adding,
      };
      await loader.open({ info, config: topicConfig({}), topicId: 'A'.repeat(22), isExisting: true });
      assert.equal(types, expected);
    });
});

test('topics of one name have their own directories, however long the name is', () =>
  withDirectory(async (path) => {
    const data = { id: 1, durability: 'os', logDir: { path, isTemporary: false } } as const;
    const loader = new ReplicaLoader(data, threadEnvironment, () => {}, undefined);
    const info = {
      id: 0,
      topic: 't'.repeat(249),
      partition: 9_999,
      replicas: [1],
      isr: [1],
      leader: -1,
      epoch: 1,
    };
    const ids = ['A', 'B'].map((letter) => letter.repeat(22));
    for (const topicId of ids)
      await loader.open({ info, config: topicConfig({}), topicId, isExisting: false });
    assert.equal(
      partitionDirectoriesIn(loader.disk.list('')).map(partitionOf),
      ids.map((topicId) => ({ topicId, partition: 9_999 })),
    );
  }));

test.run();
