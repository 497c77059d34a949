// real threads
import { appendFileSync, cpSync, readdirSync, readFileSync, rmSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { MetadataImage } from '../../../src/engine/core/metadata/image.ts';
import { type DataDirectory, openDataDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { readMetadata } from '../../../src/engine/data-directory/metadata-reader.ts';
import { QUORUM_DIRECTORY } from '../../../src/engine/log/quorum-store.ts';
import { assertRejected } from '../client/error-assertions.ts';
import { withDirectory } from './directory-fixtures.ts';
import { clusterRecords, dataEntry, persistOf, topicRecords, writeEntries } from './voter-fixtures.ts';

const LOG = '00000000000000000001.log';

/** A cluster of three brokers, and what to do to it before it is closed. */
async function withCluster(
  write: (directory: DataDirectory) => Promise<void>,
  read: (root: string) => Promise<void>,
): Promise<void> {
  await withDirectory(async (root) => {
    const directory = await openDataDirectory(root, 'os', 3);
    await write(directory);
    await directory.close();
    await read(root);
  });
}

async function writeVoterFiles(
  directory: DataDirectory,
  broker: number,
  term: number,
  topics: number,
  isClean = true,
): Promise<void> {
  const { store } = await directory.openVoterFiles(broker);
  const records = Array.from({ length: topics }, (_, n) => topicRecords(n));
  await writeEntries(store, term, 1, clusterRecords(directory.clusterId), ...records);
  if (isClean) await store.close();
  else store.release();
}

const fileOf = (root: string, broker: number, name: string): string =>
  join(root, `broker-${broker}`, QUORUM_DIRECTORY, name);

interface Read {
  readonly image: MetadataImage | undefined;
  readonly messages: readonly string[];
}

/** Reads the metadata, and checks that no file has changed. */
async function readOf(root: string): Promise<Read> {
  const before = stateOf(root);
  const messages: string[] = [];
  const image = await readMetadata(root, (directory, message) => {
    assert.ok(message.includes(directory), message);
    messages.push(message);
  });
  assert.equal(stateOf(root), before);
  return { image, messages };
}

function stateOf(root: string): string[] {
  return readdirSync(root, { recursive: true, encoding: 'utf8' })
    .sort()
    .map((name) => {
      const stats = statSync(join(root, name));
      const content = stats.isFile() ? readFileSync(join(root, name), 'base64') : '';
      return `${name} ${stats.mtimeMs} ${content}`;
    });
}

const topicsOf = (image: MetadataImage | undefined): string[] | undefined =>
  image?.topics().map(({ name }) => name);

test('a cluster that has only been founded has no metadata', () =>
  withCluster(
    async () => undefined,
    async (root) => assert.equal(await readOf(root), { image: undefined, messages: [] }),
  ));

test('the voter with the longest log is read: by its last term, and then by its length', () =>
  withCluster(
    async (directory) => {
      await writeVoterFiles(directory, 1, 1, 5);
      await writeVoterFiles(directory, 2, 2, 1);
      await writeVoterFiles(directory, 3, 2, 2);
    },
    async (root) => {
      const { image, messages } = await readOf(root);
      assert.equal(topicsOf(image), ['t0', 't1']);
      assert.equal([image?.offset, image?.term, messages], [4, 2, []]);
    },
  ));

test('a snapshot is read together with the entries after it', () =>
  withCluster(
    async (directory) => {
      await writeVoterFiles(directory, 1, 1, 1);
      const { store } = await directory.openVoterFiles(2);
      const records = [...clusterRecords(directory.clusterId), ...topicRecords(0), ...topicRecords(1)];
      const ids = { type: 'ids', nextPartition: 2, nextBrokerEpoch: 1, nextProducerId: 0 } as const;
      const { data } = dataEntry(40, 1, [...records, ids]);
      const configuration = { voters: directory.initialVoters };
      await store.persist(
        persistOf({
          hardState: { term: 1, vote: undefined },
          snapshot: { index: 40, term: 1, configuration, data },
          restartAt: 41,
          entries: [dataEntry(41, 1, topicRecords(2))],
        }),
      );
      await store.close();
    },
    async (root) => {
      const { image } = await readOf(root);
      assert.equal(topicsOf(image), ['t0', 't1', 't2']);
      assert.is(image?.offset, 41);
    },
  ));

test('an entry that is being written is ignored, and no file is changed', () =>
  withCluster(
    (directory) => writeVoterFiles(directory, 1, 1, 3, false),
    async (root) => {
      const log = fileOf(root, 1, LOG);
      const whole = readFileSync(log);
      appendFileSync(log, whole.subarray(0, 50));
      assert.equal(topicsOf((await readOf(root)).image), ['t0', 't1', 't2']);
      truncateSync(log, whole.length - 10);
      assert.equal(topicsOf((await readOf(root)).image), ['t0', 't1']);
    },
  ));

test('the files of a running voter can be read', () =>
  withDirectory(async (root) => {
    const directory = await openDataDirectory(root, 'os', 1);
    const { store } = await directory.openVoterFiles(1);
    try {
      await writeEntries(store, 1, 1, clusterRecords(directory.clusterId));
      for (let n = 0; n < 20; n++) {
        const read = readMetadata(root, (_, message) => assert.unreachable(message));
        await store.persist(persistOf({ entries: [dataEntry(3 + n, 1, topicRecords(n))] }));
        const topics = (await read)?.fields.topics.size ?? -1;
        assert.ok(topics === n || topics === n + 1, `${topics} topics after ${n}`);
        const image = await readMetadata(root, (_, message) => assert.unreachable(message));
        assert.is(image?.fields.topics.size, n + 1);
      }
    } finally {
      await store.close();
      await directory.close();
    }
  }));

test('corrupt voter files are reported, and the others are read', () =>
  withCluster(
    async (directory) => {
      for (const broker of [1, 2]) await writeVoterFiles(directory, broker, 1, 4 - broker);
    },
    async (root) => {
      truncateSync(fileOf(root, 1, LOG), 100);
      const { image, messages } = await readOf(root);
      assert.equal(topicsOf(image), ['t0', 't1']);
      assert.is(messages.length, 1);
      rmSync(fileOf(root, 2, 'voter-id'));
      rmSync(join(root, 'broker-3'), { recursive: true });
      const none = await readOf(root);
      assert.is(none.image, undefined);
      assert.equal(none.messages.length, 2);
      assert.match(none.messages[1], /broker-2.*voter-id is missing/);
    },
  ));

test('voter files of another cluster are reported and not read', () =>
  withCluster(
    (directory) => writeVoterFiles(directory, 1, 1, 1),
    (root) =>
      withCluster(
        (directory) => writeVoterFiles(directory, 1, 1, 3),
        async (other) => {
          const files = fileOf(root, 2, '');
          rmSync(files, { recursive: true });
          cpSync(fileOf(other, 1, ''), files, { recursive: true });
          const { image, messages } = await readOf(root);
          assert.equal(topicsOf(image), ['t0']);
          assert.match(messages[0], /belongs to voter 1 .*, not to voter 2/);
        },
      ),
  ));

test('records that do not fit are rejected with the name of their file', () =>
  withCluster(
    async (directory) => {
      const { store } = await directory.openVoterFiles(1);
      await writeEntries(store, 1, 1, topicRecords(0));
      await store.close();
    },
    async (root) => {
      await assertRejected(
        readMetadata(root, () => undefined),
        'DATA_DIRECTORY_INVALID',
        /broker-1.__cluster_metadata-0 cannot be read: .*does not fit/,
      );
    },
  ));

test.run();
