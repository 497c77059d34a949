// Under a parent worker, Node.js closes the descriptors that a thread has opened when that thread exits.
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';

test("a host in a worker neither writes nor closes the application's files after its I/O threads have ended", () =>
  withDirectory(async (root) => {
    const worker = new Worker(new URL('./host-worker.js', import.meta.url), { workerData: root });
    const [[contents]] = await Promise.all([once(worker, 'message'), once(worker, 'exit')]);
    assert.equal([...new Set(contents)], ['']);
    const cluster = await Cluster.start({ dataDir: `${root}/data` });
    const topics = cluster.status().topics.map(({ name }) => name);
    await cluster.close();
    assert.equal(topics.sort(), ['after', 'before']);
  }));

test.run();
