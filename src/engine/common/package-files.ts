// Finds the files that src/build/build.mjs puts into the package, and its dependencies, for code that a bundler may
// have moved elsewhere.
import { locateKernels } from '../../../native-free/kernels/index.ts';
import { TidemarkError } from './errors.ts';

/**
 * This module, or the bundle that contains it. A CommonJS bundle has no import.meta.url; in other modules of
 * a worker with `eval`, __filename is no path.
 */
const here: string = import.meta.url ?? __filename;

let loader: NodeJS.Require | undefined;

/** Loads a dependency, or a file of the package, such as './lz4.js'. */
export function packageModule(specifier: string): unknown {
  loader ??= newLoader();
  return loader(specifier);
}

/** Returns the path of a file of the package, such as './page.html'. */
export function packageFile(specifier: string): string {
  loader ??= newLoader();
  return loader.resolve(specifier);
}

export function packageVersion(): string {
  return (packageModule('tidemark/package.json') as { version: string }).version;
}

/** Finds the kernels. Call it in each thread before anything uses them. */
export function findKernels(): void {
  locateKernels(packageFile('./kernels.wasm'));
}

function newLoader(): NodeJS.Require {
  // Webpack would replace the calls of an imported createRequire().
  const { createRequire } = process.getBuiltinModule('node:module');
  // Code in the package finds the package by its name, too.
  const loaderFrom = (place: string): NodeJS.Require =>
    createRequire(createRequire(place).resolve('tidemark'));
  try {
    return loaderFrom(here);
  } catch (cause) {
    try {
      // In a bundle of webpack, import.meta.url is the place where the bundle was built.
      return loaderFrom(process.argv[1]);
    } catch {
      throw new TidemarkError(
        'UNSUPPORTED',
        `The bundle ${here} does not find the package 'tidemark', and needs its files to start threads. Install the package where the bundle runs, and exclude it from the bundle: with esbuild's option --external:tidemark, or with webpack's externals.`,
        { cause },
      );
    }
  }
}
