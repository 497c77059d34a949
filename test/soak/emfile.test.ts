// only in soak: it waits for a minute
// real threads
// time limit: 240 s
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { testWithPosix } from '../tools/platform.ts';

const SCRIPT = fileURLToPath(new URL('./emfile-child.js', import.meta.url));

function assertSurvives(brokers: number): Promise<void> {
  return withDirectory(async (dataDir) => {
    const args = ['-c', 'ulimit -n 256 && exec "$@"', 'sh', process.execPath, SCRIPT, dataDir, `${brokers}`];
    const { stderr } = await promisify(execFile)('sh', args, { timeout: 200_000 });
    assert.match(stderr, 'EMFILE');
    assert.not.match(stderr, /BACKGROUND_FAILED|disk failed/);
  });
}

testWithPosix('ulimit')(
  'a process survives 30 seconds without file descriptors, and loses no job',
  async () => {
    await Promise.all([1, 3].map(assertSurvives));
  },
);

test.run();
