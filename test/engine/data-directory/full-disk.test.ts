// A start on a file system without a free byte, which the test mounts in a namespace of its own.
// real threads

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { onSmallDisk, testWithMount } from '../../tools/small-disk.ts';

const PROGRAM = `
  import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
  import { Cluster } from ${JSON.stringify(new URL('../../../src/index.js', import.meta.url))};
  const start = () => Cluster.start({ dataDir: '/mnt/data' });
  await (await start()).close();
  const directory = '/mnt/data/broker-1/' + process.argv[1];
  mkdirSync(directory);
  try {
    writeFileSync(directory + '/0', Buffer.alloc(8 << 20));
  } catch {}
  const outcome = await start().then((cluster) => cluster.close(), ({ cause }) => cause.code);
  console.log(outcome ?? 'started', readdirSync('/mnt/data/broker-1').includes(process.argv[1]));`;

for (const [name, expected, outcome] of [
  ['AAAAAAAAAAAAAAAAAAAAAA-delete', 'started false', 'removes the trash, and succeeds'],
  ['AAAAAAAAAAAAAAAAAAAAAA-stray', 'ENOSPC true', 'removes nothing but the trash'],
])
  testWithMount(`a start without space for its lock ${outcome}`, () => {
    const { stdout, stderr } = onSmallDisk(
      '4m',
      process.execPath,
      '--input-type=module',
      '-e',
      PROGRAM,
      name,
    );
    assert.is(stdout.trim(), expected, stderr);
  });

test.run();
