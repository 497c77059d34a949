// Checks the packed package on Bun and Deno, with the programs of use-runtime.mjs. It needs a build, and Linux on x64.
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { runProgram } from '../../dist/test/interop/programs.js';
import { cacheOf, installCached, installPackage } from '../../dist/test/tools/installing.js';

/** Many times as long as a program takes. Only one that hangs should reach it. */
const LIMIT_MS = 120_000;

const SCRIPT = 'use-runtime.mjs';
const MODULES = join(cacheOf('runtimes'), 'node_modules');
const RUNTIMES = {
  Bun: [join(MODULES, '@oven/bun-linux-x64/bin/bun')],
  Deno: [join(MODULES, '@deno/linux-x64-glibc/deno'), 'run', '-A'],
};

/** The lists run side by side, because the first two programs mostly wait. */
const PROGRAM_LISTS = [['late-start'], ['failover'], ['second-process', 'takeover', 'unused-threads']];

async function check(directory, runtime, program) {
  const [command, ...flags] = RUNTIMES[runtime];
  const args = [...flags, SCRIPT, program, join(directory, `${runtime}-${program}`)];
  try {
    const { code, output, errors } = await runProgram(command, args, LIMIT_MS, directory);
    // Deno prints the uncaught error of a thread even if its parent handles it.
    const hasPassed = code === 0 && output === 'passed\n' && !errors.includes('Uncaught');
    if (!hasPassed) throw new Error(`exit code ${code}\n${output}${errors}`);
    console.log(`${runtime}: ${program} passed`);
  } catch (error) {
    console.error(`${runtime}: ${program} failed: ${error.message}`);
    process.exitCode = 1;
  }
}

const directory = mkdtempSync(join(tmpdir(), 'tidemark-runtimes-'));
// Both runtimes would keep their caches in the user's home, and Deno would ask the network for a newer version.
Object.assign(process.env, {
  BUN_RUNTIME_TRANSPILER_CACHE_PATH: '0',
  DENO_DIR: join(directory, 'deno'),
  DENO_NO_UPDATE_CHECK: '1',
});
try {
  const [obstacle] = await Promise.all([installCached('runtimes'), installPackage(directory)]);
  if (obstacle !== undefined) throw new Error(obstacle);
  // Deno looks into node_modules only beside a package.json.
  writeFileSync(join(directory, 'package.json'), '{ "private": true }\n');
  copyFileSync(new URL(SCRIPT, import.meta.url), join(directory, SCRIPT));
  const checks = Object.keys(RUNTIMES).flatMap((runtime) =>
    PROGRAM_LISTS.map(async (programs) => {
      for (const program of programs) await check(directory, runtime, program);
    }),
  );
  await Promise.all(checks);
} finally {
  rmSync(directory, { recursive: true, force: true });
}
