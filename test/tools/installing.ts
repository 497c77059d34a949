// Installs the packages that only tests against other software need, so that `npm ci` does not have to.
import { cpSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { type ProgramEnd, runProgram } from '../interop/programs.ts';

const INSTALL_LIMIT_MS = 120_000;

const root = fileURLToPath(new URL('../../../', import.meta.url));

/** Each folder of test/packages is a set of packages, with a lock file. */
const SETS = join(root, 'test', 'packages');

/** Makes the directory a project with the locked packages of a set. Returns why that was not possible. */
export async function install(set: string, directory: string): Promise<string | undefined> {
  cpSync(join(SETS, set), directory, { recursive: true });
  const options = ['--no-audit', '--no-fund', '--ignore-scripts', '--prefer-offline', '--fetch-retries=1'];
  try {
    const { code, errors } = await npm(['ci', '--loglevel=error', ...options], directory);
    return code === 0 ? undefined : `npm could not install test/packages/${set}: ${errors.split('\n')[0]}`;
  } catch (error) {
    return (error as Error).message;
  }
}

/** Installs Tidemark as users get it. The packages that it needs are linked. */
export async function installPackage(directory: string): Promise<void> {
  const packed = await npm(
    ['pack', root, '--json', '--ignore-scripts', '--pack-destination', directory],
    directory,
  );
  assert.is(packed.code, 0, packed.errors);
  const [{ filename }] = JSON.parse(packed.output);
  const modules = join(directory, 'node_modules');
  const target = join(modules, 'tidemark');
  mkdirSync(target, { recursive: true });
  const args = ['-xzf', join(directory, filename), '-C', target, '--strip-components=1'];
  const unpacked = await runProgram('tar', args, INSTALL_LIMIT_MS);
  assert.is(unpacked.code, 0, unpacked.errors);
  mkdirSync(join(target, 'node_modules'));
  for (const name of ['commander', 'croner', 'piscina', 're2js'])
    symlinkSync(join(root, 'node_modules', name), join(target, 'node_modules', name));
  symlinkSync(join(root, 'node_modules', 'kafkajs'), join(modules, 'kafkajs'));
}

function npm(args: readonly string[], directory: string): Promise<ProgramEnd> {
  const certificates = process.env.TIDEMARK_EXTRA_CA_CERTS;
  const restored = certificates === undefined ? [] : [`NODE_EXTRA_CA_CERTS=${certificates}`];
  // With this variable, which npm sets for its scripts, it would change the project that runs the tests.
  const command = ['-u', 'npm_config_local_prefix', ...restored, 'npm', ...args];
  return runProgram('env', command, INSTALL_LIMIT_MS, directory);
}
