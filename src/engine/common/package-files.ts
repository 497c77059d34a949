// Locates the package's built files and its dependencies, even if a bundler has moved this code.
//
// Deployment tools that trace imports cannot follow these calls, so addTraceHints() in build.mjs lists the files.
import { TidemarkError } from './errors.ts';

/**
 * The location of this module, or of the bundle that contains it. A CommonJS bundle has no import.meta.url,
 * and in a worker started with `eval`, __filename is not a path.
 */
const moduleLocation: string = import.meta.url ?? __filename;

let loader: NodeJS.Require | undefined;
try {
  // Create the loader at import, while the installation still exists. If a deployment removed it before the first use,
  // the error would wrongly blame a bundler. The scripts of threads have no import.meta.url, and need no loader.
  if (import.meta.url !== undefined) loader = newLoader();
} catch {
  // The first use of the loader tries again, and throws the error.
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
      // Try from the main script instead, because webpack replaces import.meta.url with the path at build time.
      return loaderFrom(process.argv[1]);
    } catch {
      throw new TidemarkError(
        'UNSUPPORTED',
        `The bundle ${moduleLocation} does not find the package 'tidemark', and needs its files to start threads. Install the package where the bundle runs, and exclude it from the bundle: with esbuild's option --external:tidemark, with webpack's externals, or with serverExternalPackages in Next.js. For a single executable, keep the package in the bundle, and install it in node_modules beside the executable.`,
        { cause },
      );
    }
  }
}
