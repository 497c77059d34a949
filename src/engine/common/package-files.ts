// Locates the package's built files and its dependencies, even if a bundler has moved this code.
// Tools that trace the files to deploy cannot follow these calls: addTraceHints() in build.mjs lists the files for them.
import { TidemarkError } from './errors.ts';

/**
 * The location of this module, or of the bundle that contains it. A CommonJS bundle has no import.meta.url,
 * and in a worker started with `eval`, __filename is not a path.
 */
const moduleLocation: string = import.meta.url ?? __filename;

let loader: NodeJS.Require | undefined;
try {
  // Later, a removed installation would look like a bundle that never had one. The threads' scripts need no loader.
  if (import.meta.url !== undefined) loader = newLoader();
} catch {
  // The first use reports this.
}

/** Loads a dependency, or a module of the package, from the installation. */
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

function newLoader(): NodeJS.Require {
  // Webpack would replace the calls of an imported createRequire().
  const { createRequire } = process.getBuiltinModule('node:module');
  // A package can resolve itself by name.
  const loaderFrom = (location: string): NodeJS.Require =>
    createRequire(createRequire(location).resolve('tidemark'));
  try {
    return loaderFrom(moduleLocation);
  } catch (cause) {
    try {
      // In a webpack bundle, import.meta.url is the path at build time.
      return loaderFrom(process.argv[1]);
    } catch {
      throw new TidemarkError(
        'UNSUPPORTED',
        `The bundle ${moduleLocation} does not find the package 'tidemark', and needs its files to start threads. Install the package where the bundle runs, and exclude it from the bundle: with esbuild's option --external:tidemark, with webpack's externals, or with serverExternalPackages in Next.js.`,
        { cause },
      );
    }
  }
}
