// real threads
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openDataDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { Cluster } from '../../../src/index.ts';
import { runProgram } from '../../interop/programs.ts';
import { testUnless, testWithPosix } from '../../tools/platform.ts';
import { withDirectory } from './directory-fixtures.ts';

const LIMIT_MS = 30_000;

const testWithGit = testUnless(spawnSync('git', ['--version']).error && 'Git is not installed');

async function openAndClose(path: string): Promise<void> {
  await (await openDataDirectory(path, 'os', 1)).close();
}

testWithGit("Git ignores the lock's files in a directory that the user has made, but not the data", () =>
  withDirectory(async (root) => {
    const git = (args: string[], input = ''): string =>
      execFileSync('git', args, { cwd: root, input, encoding: 'utf8', stdio: 'pipe', timeout: LIMIT_MS });
    git(['init']);
    const dataDir = join(root, 'data');
    mkdirSync(dataDir);
    await (await Cluster.start({ dataDir, brokers: 1 })).close();
    const cluster = await Cluster.start({ dataDir, brokers: 1 });
    try {
      const paths = readdirSync(dataDir).map((name) => `data/${name}`);
      assert.ok(paths.includes('data/.lock'));
      const ignored = git(['check-ignore', '--stdin'], paths.join('\n')).split('\n');
      assert.equal(paths.filter((path) => !ignored.includes(path)).sort(), [
        'data/broker-1',
        'data/cluster.json',
      ]);
    } finally {
      await cluster.close();
    }
  }),
);

test("a user's .gitignore is kept, even an empty one", async () => {
  for (const text of ['*\n!.gitignore\n', ''])
    await withDirectory(async (root) => {
      writeFileSync(join(root, '.gitignore'), text);
      await openAndClose(root);
      assert.is(readFileSync(join(root, '.gitignore'), 'utf8'), text);
    });
});

testWithPosix('symbolic links')(
  'a .gitignore that cannot be written stops nothing, and no link is followed',
  () =>
    withDirectory(async (root) => {
      for (const name of ['linked', 'occupied/.gitignore']) mkdirSync(join(root, name), { recursive: true });
      symlinkSync(join(root, 'outside'), join(root, 'linked/.gitignore'));
      for (const name of ['linked', 'occupied']) await openAndClose(join(root, name));
      assert.equal(readdirSync(root).sort(), ['linked', 'occupied']);
    }),
);

testWithPosix('ulimit')(
  'a start that cannot write a byte leaves no empty .gitignore, and the next start writes it',
  () =>
    withDirectory(async (root) => {
      const program = `
      const { Cluster } = await import(${JSON.stringify(new URL('../../../src/index.js', import.meta.url))});
      await Cluster.start({ dataDir: '.' }).catch(({ code }) => console.log(code));`;
      const args = [
        '-c',
        'ulimit -f 0 && exec "$@"',
        'sh',
        process.execPath,
        '--input-type=module',
        '-e',
        program,
      ];
      const { output, errors } = await runProgram('sh', args, LIMIT_MS, root);
      assert.is(output, 'DATA_DIRECTORY_INVALID\n', errors);
      assert.equal(readdirSync(root), []);
      await openAndClose(root);
      assert.match(readFileSync(join(root, '.gitignore'), 'utf8'), '.lock');
    }),
);

test.run();
