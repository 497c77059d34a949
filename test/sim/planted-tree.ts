// Plants a fault into one module of a copy of the built files. A loader hook would be simpler, but it runs in
// another thread, so that each `import()` takes a different time, and a seed would not give the same run.
import { cpSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';
import { makeTemporaryDirectory } from '../../src/engine/data-directory/data-directory.ts';
import type { PlantedFault } from './planted-faults.ts';

const BUILT = fileURLToPath(new URL('../../', import.meta.url));
const PARTS = ['src', 'native-free', 'package', 'test', 'bench'];
/** Code in the copy finds the files of the package by its name. */
const MANIFEST = {
  name: 'tidemark',
  version: '0.0.0',
  type: 'module',
  exports: { '.': './package/index.cjs', './package.json': './package.json' },
};
const PACKAGES = fileURLToPath(new URL('../../../node_modules', import.meta.url));

/** All faults use one copy, in turn: to make and remove it takes longer than most simulations. */
let copy: string | undefined;
let planted: Promise<unknown> = Promise.resolve();

/** Calls `use` with the path of a temporary copy of dist/ that has the fault. */
export function withPlanted<T>(fault: PlantedFault, use: (built: string) => Promise<T>): Promise<T> {
  const run = planted.then(async () => {
    copy ??= newCopy();
    const path = join(copy, 'src', fault.module.endsWith('.cjs') ? fault.module : `${fault.module}.js`);
    const original = readFileSync(path, 'utf8');
    writeFileSync(path, withFault(original, fault));
    try {
      return await use(copy);
    } finally {
      writeFileSync(path, original);
    }
  });
  planted = run.catch(() => undefined);
  return run;
}

/** Real broker threads run a bundle, which gets the fault of a copy only through this call. */
export function bundleBroker(built: string): void {
  buildSync({
    entryPoints: [join(built, 'src/cluster/broker/thread.js')],
    outfile: join(built, 'package/broker-thread.cjs'),
    bundle: true,
    format: 'cjs',
    define: { 'import.meta.url': 'undefined' },
    platform: 'node',
    packages: 'external',
  });
}

function newCopy(): string {
  const directory = makeTemporaryDirectory();
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  writeFileSync(join(directory, 'package.json'), JSON.stringify(MANIFEST));
  symlinkSync(PACKAGES, join(directory, 'node_modules'), 'junction');
  for (const part of PARTS)
    cpSync(join(BUILT, part), join(directory, part), { recursive: true, filter: isNeeded });
  return directory;
}

function isNeeded(path: string): boolean {
  return !basename(path).endsWith('.map') && !basename(path).endsWith('.d.ts');
}

export function withFault(code: string, { name, module, find, replace }: PlantedFault): string {
  const pieces = code.split(find);
  if (pieces.length === 2) return pieces.join(replace);
  throw new Error(
    `'${name}' cannot be planted: '${find}' must occur once in ${module}, but occurs ${pieces.length - 1} times.`,
  );
}
