// Configures knip, which finds unused files, exports and dependencies. `npm run lint` runs it twice: with
// --production it sees only the patterns that end in "!", and so finds what only tests use.

// biome-ignore lint/style/noDefaultExport: knip reads the default export.
export default ({ production }) => ({
  entry: [
    'src/{index,test-kit/index,queue/backends/bullmq/index,cli/main,console/index}.ts!',
    'src/console/page/main.tsx!',
    'src/**/{broker/thread,background-worker,module-thread}.ts!',
    'native-free/*/index.ts',
    'test/**/*.test.ts',
    // Programs, child processes and worker threads are started by their paths.
    '{test,bench}/**/{main,child,*-child,*-worker,*-run}.ts',
    'test/tools/{by-name,no-threads,code-cache}.ts',
    'bench/other/{backup,footprint,footprint-metadata,processes,queue,service,steps,waiting}.ts',
  ],
  project: ['src/**/*.{ts,tsx}!', '{native-free,test,bench}/**/*.ts'],
  ignoreFiles: ['native-free/kernels/assembly/**'],
  // A type may be exported so that callers can name it, and a value that its own file uses, for a test.
  ignoreExportsUsedInFile: production ? true : { interface: true, type: true },
  ignoreDependencies: [
    // These are run as programs.
    ...['assemblyscript', 'c8', 'no-node-gyp'],
    // An example of the documentation imports this.
    'node-sqlite3-wasm',
    // Tests install these from test/packages.
    ...[/^(@types\/)?express$/, 'fastify', 'hono', 'playwright-core'],
  ],
  include: production
    ? ['files', 'exports', 'types']
    : ['files', 'exports', 'types', 'dependencies', 'unlisted'],
});
