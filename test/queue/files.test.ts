// A queue's real files: a flipped bit costs at most the job that it hits, and what is removed leaves the disk.
// time limit: 120 s
// real threads
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BatchAttribute, CRC_FROM } from '../../src/engine/log/batch/record-batch.ts';
import { EPOCHS_FILE, LOG_SUFFIX, segmentFile } from '../../src/engine/log/files/file-names.ts';
import { Cluster, openQueue, type Queue } from '../../src/index.ts';
import { QUEUE_FORMAT } from '../../src/queue/core/topic-policy.ts';
import { partitionOf, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { reseal } from '../engine/log/batch/record-batch-fixtures.ts';
import { allInSync, assertReplicated, LONG_SESSION, until } from '../threads/fixtures.ts';
import { countsOf, fieldsOf, HOUR, SILENT } from './api-fixtures.ts';

const JOBS = 32;
/** Finds the byte that gets a flipped bit, in the log of the queue with that name. */
const TARGETS: Record<string, (log: Buffer) => number> = {
  value: (log) => log.indexOf('value 07'),
  result: (log) => log.indexOf('result 03'),
  head: (log) => log.indexOf('id 09'),
  // The control flag is in the low byte of the attributes, with which the first batch's checksummed part begins.
  flag: () => CRC_FROM + 1,
};
const label = (what: string, index: number): string => `${what} ${String(index).padStart(2, '0')}`;

/** Sends jobs in one batch, and completes those of the queue 'result'. Later batches follow in the log. */
async function fill(queue: Queue<string>): Promise<void> {
  const jobs = Array.from({ length: JOBS }, (_, n) => ({ id: label('id', n), value: label('value', n) }));
  await queue.sendBatch(jobs);
  if (queue.name === 'result') await workOff(queue);
  await queue.send(label('value', JOBS), { id: label('id', JOBS) });
  await queue.close();
}

/** Resolves to the values that the handler has got. */
async function workOff(queue: Queue<string>): Promise<string[]> {
  const values: string[] = [];
  const worker = queue.process(
    ({ value }) => {
      values.push(value);
      return value.replace('value', 'result');
    },
    { concurrency: 8 },
  );
  await queue.idle();
  await worker.close();
  return values;
}

function flip(dataDir: string, broker: number, topic: string, find: (log: Buffer) => number): void {
  const directory = logPath(join(dataDir, `broker-${broker}`), `${topic}-0`);
  const path = join(directory, readdirSync(directory).find((name) => name.endsWith('.log')) as string);
  const bytes = readFileSync(path);
  const at = find(bytes);
  assert.ok(at > 0, `${path} does not contain the target`);
  bytes[at] ^= BatchAttribute.CONTROL;
  writeFileSync(path, bytes, { flag: 'r+' });
}

/** Fills a queue for each target, stops the brokers, flips a bit on each queue's leader, and starts them again. */
function withCorruption(
  brokers: number,
  stop: string,
  check: (cluster: Cluster) => Promise<void>,
): Promise<void> {
  return withDirectory(async (dataDir) => {
    const options = { brokers, dataDir, config: LONG_SESSION };
    let cluster = await Cluster.start(options);
    try {
      await Promise.all(Object.keys(TARGETS).map((name) => fill(cluster.queue(name))));
      const leaders = Object.keys(TARGETS).map((name) => partitionOf(cluster, 0, name).leader);
      const ids = cluster.status().brokers.map(({ id }) => id);
      if (stop === 'a clean close') await cluster.close();
      else if (stop === 'a kill') await Promise.all(ids.map((id) => cluster.faults.kill(id)));
      for (const [index, [name, target]] of Object.entries(TARGETS).entries())
        flip(dataDir, leaders[index], name, target);
      if (stop === 'a clean close') cluster = await Cluster.start(options);
      else if (stop === 'a kill') await Promise.all(ids.map((id) => cluster.startBroker(id)));
      await check(cluster);
    } finally {
      await cluster.close();
    }
  });
}

const allValues = Array.from({ length: JOBS + 1 }, (_, n) => label('value', n));

for (const stop of ['a clean close', 'a kill'])
  test(`after ${stop}, a corrupt value, head or result costs its own job, and its neighbours run`, () =>
    withCorruption(1, stop, async (cluster) => {
      for (const [name, victim] of Object.entries({ value: 7, head: 9 })) {
        const queue = cluster.queue<string>(name);
        assert.equal(
          await workOff(queue),
          allValues.filter((_, n) => n !== victim),
        );
        assert.equal(await countsOf(queue), { completed: JOBS, failed: 1 });
        const [{ id, value, errors }] = await queue.list({ state: 'failed' });
        assert.equal([value, errors.map(({ code }) => code)], [undefined, ['CORRUPT_MESSAGE']]);
        // The id is in the head.
        assert.match(id, name === 'value' ? 'id 07' : /^corrupt-/);
      }
      assert.equal(await workOff(cluster.queue('flag')), allValues);
      const queue = cluster.queue<string>('result');
      assert.equal(await workOff(queue), [label('value', JOBS)]);
      await assertRejected(queue.result('id 03'), 'CORRUPT_MESSAGE');
      assert.equal(await fieldsOf(queue, 'id 03', 'value', 'errors'), ['value 03', ['CORRUPT_MESSAGE']]);
      assert.equal(
        (await queue.list()).map(({ result }) => result),
        allValues.map((_, n) => (n === 3 ? undefined : label('result', n))),
      );
    }));

for (const stop of ['a clean close', 'a kill', 'no stop'])
  test(`after ${stop}, corruption of one of three replicas costs no job`, () =>
    withCorruption(3, stop, async (cluster) => {
      for (const name of Object.keys(TARGETS)) {
        const queue = cluster.queue<string>(name);
        assert.equal(await workOff(queue), name === 'result' ? allValues.slice(-1) : allValues);
        assert.equal(
          (await queue.list()).map(({ result }) => result),
          allValues.map((_, n) => label('result', n)),
        );
        // No entry is corrupt there, so the repair is left to the scrubber.
        if (name === 'flag' && stop === 'no stop') continue;
        await until('the corrupt segment is repaired', () =>
          cluster.recovery.some(({ topic, action }) => topic === name && action === 'repaired'),
        );
        await allInSync(cluster, name);
        await assertReplicated(cluster, partitionOf(cluster, 0, name).hwm, name);
      }
    }));

test("a running queue does not take jobs from another queue's segment", () =>
  withDirectory(async (dataDir) => {
    await using cluster = await Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION, logger: SILENT });
    for (const name of ['a', 'b']) await cluster.queue(name).send(name, { id: 'job' });
    const { leader } = partitionOf(cluster, 0, 'a');
    const [a, b] = ['a', 'b'].map((name) =>
      join(logPath(join(dataDir, `broker-${leader}`), `${name}-0`), segmentFile(0, LOG_SUFFIX)),
    );
    writeFileSync(a, readFileSync(b), { flag: 'r+' });
    assert.equal(await workOff(cluster.queue('a')), ['a']);
  }));

test('what is removed leaves the disk within max.compaction.lag.ms, and the rest stays', () =>
  withDirectory(async (dataDir) => {
    await using cluster = await Cluster.start({ brokers: 1, dataDir, config: LONG_SESSION });
    const queue = cluster.queue<string>('q', { keep: { completed: { count: 0 } } });
    await queue.send('kept value', { id: 'kept', delayMs: HOUR });
    await queue.send('removed secret', { id: 'removed', delayMs: HOUR });
    await queue.send('completed secret');
    queue.process(() => 'returned secret');
    await queue.idle();
    await cluster.admin.alterTopicConfig(queue.name, { set: { 'max.compaction.lag.ms': 100 } });
    const directory = logPath(join(dataDir, 'broker-1'), `${queue.name}-0`);
    const isOnDisk = (): boolean => {
      try {
        return readdirSync(directory).some((name) => readFileSync(join(directory, name)).includes('secret'));
      } catch {
        // A file was deleted meanwhile.
        return true;
      }
    };
    assert.ok(isOnDisk());
    await queue.remove('removed');
    await until('no file contains a secret', () => !isOnDisk());
    assert.equal(await fieldsOf(queue, 'kept', 'state', 'value'), ['delayed', 'kept value']);
  }));

/** Creates the queue 'jobs' and the topic 't', and makes the metadata say that the next version has written the queue. */
async function writeNextFormat(dataDir: string): Promise<void> {
  const cluster = await Cluster.start({ brokers: 1, dataDir, config: LONG_SESSION });
  await cluster.queue('jobs').send(1);
  await cluster.admin.createTopic('t', { partitions: 1 });
  await cluster.producer().send('t', { value: 'kept' });
  await cluster.close();
  const directory = join(dataDir, 'broker-1', '__cluster_metadata-0');
  const path = join(directory, readdirSync(directory).find((name) => name.endsWith('.log')) as string);
  const log = readFileSync(path);
  log.write(`"queue.format":${QUEUE_FORMAT + 1}`, log.indexOf(`"queue.format":${QUEUE_FORMAT}`));
  reseal(log, path);
  writeFileSync(path, log);
}

test('a queue in another format is rejected, its files stay, and other topics work', () =>
  withDirectory(async (dataDir) => {
    await writeNextFormat(dataDir);
    const directory = logPath(join(dataDir, 'broker-1'), 'jobs-0');
    // Each start elects a leader for each partition, which adds a line to that file.
    const files = () =>
      readdirSync(directory)
        .filter((name) => name !== EPOCHS_FILE)
        .map((name) => [name, readFileSync(join(directory, name), 'hex')]);
    const before = files();
    const cluster = await Cluster.start({
      brokers: 1,
      dataDir,
      config: LONG_SESSION,
      maintenance: { intervalMs: 10 },
    });
    try {
      const queue = cluster.queue('jobs', { limit: { running: 1 } });
      const warnings: string[] = [];
      queue.process(() => warnings.push('a job has run')).on('warning', ({ code }) => warnings.push(code));
      for (const call of [() => queue.ready(), () => queue.send(1), () => queue.list(), () => queue.resume()])
        await assertRejected(call(), 'UNSUPPORTED', /another version/);
      await until('the worker has warned', () => warnings.length > 0);
      assert.equal(warnings, ['UNSUPPORTED']);
      assert.is((await valuesOf(cluster)).length, 1);
      await cluster.queue('new').send(1);
    } finally {
      await cluster.close();
    }
    await assertRejected(openQueue('jobs', { dataDir }), 'UNSUPPORTED');
    assert.equal(files(), before);
  }));

test.run();
