// real threads
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../../src/index.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { withDirectory } from './directory-fixtures.ts';

const OTHERS = 0o077;

testWithPosix('file modes')('other users of the machine cannot read what a cluster stores', () =>
  withDirectory(async (root) => {
    const umask = process.umask(0);
    const dataDir = join(root, 'data');
    try {
      const cluster = await Cluster.start({
        ...{ dataDir, brokers: 1, durability: 'fsync' },
        listen: { port: 0, tls: true, users: { alice: 'secret' } },
      });
      await cluster.producer().send('t', { value: 'a' });
      await cluster.admin.setUser('bob', 'secret');
      await cluster.close();
    } finally {
      process.umask(umask);
    }
    const open = readdirSync(root, { recursive: true })
      .map(String)
      .filter((name) => (statSync(join(root, name)).mode & OTHERS) !== 0);
    // Git needs its file, and clients the certificate. The data directory above them keeps others out of those too.
    assert.equal(open.sort(), ['data/.gitignore', 'data/tls', 'data/tls/certificate.pem']);
  }),
);

test.run();
