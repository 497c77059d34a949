// time limit: 300 s
// real threads
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { runProgram } from '../interop/programs.ts';
import { installCached } from '../tools/installing.ts';
import { testUnless } from '../tools/platform.ts';

const COMPILE_LIMIT_MS = 180_000;

const folder = fileURLToPath(new URL('../../../test/console/', import.meta.url));
const obstacle = (await installCached('frameworks')) ?? (await installCached('browser'));

testUnless(obstacle)(
  'the tests of the console fit the types of the frameworks and of Playwright',
  async () => {
    // packages.ts would hide a wrong path: its types would be `any`.
    const { paths } = JSON.parse(readFileSync(join(folder, 'tsconfig.json'), 'utf8')).compilerOptions;
    for (const [path] of Object.values<string[]>(paths)) assert.ok(existsSync(join(folder, path)), path);
    const tsc = join(folder, '../../node_modules/typescript/bin/tsc');
    const { code, output } = await runProgram(process.execPath, [tsc], COMPILE_LIMIT_MS, folder);
    assert.is(code, 0, output);
  },
);

test.run();
