// The engine on its own: three brokers on real threads, and a client to them.
// real threads
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BaseProducer } from '../../src/engine/client/producer.ts';
import { read } from '../../src/engine/client/read.ts';
import { topicDefaults } from '../../src/engine/common/config.ts';
import { Coordinator } from '../../src/engine/coordinator/coordinator.ts';
import { processEnvironment } from '../../src/engine/coordinator/process-environment.ts';
import { openDataDirectory } from '../../src/engine/data-directory/data-directory.ts';
import { openLocalSession } from '../../src/engine/open-session.ts';

const TIMEOUT_MS = 30_000;
const MAX_BYTES = 1 << 20;

test('three brokers keep every acknowledged record when the leader is killed', async () => {
  const coordinator = await Coordinator.start({
    brokers: 3,
    durability: 'os',
    directory: await openDataDirectory(undefined, 'os', 3),
    config: topicDefaults('os'),
    // A busy machine must not fence a broker.
    sessionMs: 60_000,
    environment: processEnvironment(new URL('./engine-thread.js', import.meta.url)),
  });
  const session = await openLocalSession(coordinator, TIMEOUT_MS);
  try {
    await coordinator.topicChanges.create('orders', { partitions: 1, replicationFactor: 3 });
    const partition = async () => (await session.topic('orders')).partitions[0];
    const producer = new BaseProducer(session, { acks: 'all', batchBytes: 256 });
    const acknowledged: [offset: number, value: string][] = [];
    const send = (prefix: string) =>
      Promise.all(
        Array.from({ length: 500 }, async (_, n) => {
          const value = `${prefix} ${n}`;
          const { offset } = await producer.send('orders', { value });
          acknowledged.push([offset, value]);
        }),
      );

    await send('before');
    const { id, leader, replicas } = await partition();
    await Promise.all([send('during'), coordinator.lifecycle.kill(leader)]);
    await send('after');
    assert.is.not((await partition()).leader, leader);

    // The old leader returns as a follower, and catches up.
    await coordinator.lifecycle.start(leader);
    for (const deadline = Date.now() + TIMEOUT_MS; (await partition()).isr.length < 3; await sleep(10))
      assert.ok(Date.now() < deadline, 'the old leader has not rejoined the ISR');

    const logs = await Promise.all(replicas.map((broker) => coordinator.inspect(broker, id, 0, MAX_BYTES)));
    assert.equal(
      logs.map(({ nextOffset }) => nextOffset),
      [1_500, 1_500, 1_500],
    );
    for (const { bytes } of logs) assert.is(Buffer.compare(bytes, logs[0].bytes), 0);
    const { records } = await read(session, 'orders', { partition: 0, offset: 0, maxBytes: MAX_BYTES });
    assert.equal(
      records.map(({ offset, value }) => [offset, String(value)]),
      acknowledged.sort(([a], [b]) => a - b),
    );
  } finally {
    await session.close('cluster');
    await coordinator.close();
  }
});

test('none of these threads can load a module above the engine', () => {
  // The inputs of a bundle include the modules that are imported lazily.
  const { inputs } = buildSync({
    absWorkingDir: fileURLToPath(new URL('../../../', import.meta.url)),
    entryPoints: [
      'test/engine/engine.test.ts',
      'test/engine/engine-thread.ts',
      'src/engine/pool/background-worker.ts',
    ],
    outdir: 'unused',
    bundle: true,
    packages: 'external',
    platform: 'node',
    format: 'esm',
    write: false,
    metafile: true,
  }).metafile;
  assert.ok('src/engine/broker/broker.ts' in inputs);
  assert.equal(
    Object.keys(inputs).filter((path) => !/^(src\/engine|test\/engine|native-free)\//.test(path)),
    [],
  );
});

test.run();
