// Tidemark keeps the modules that NODE_OPTIONS preloads out of its brokers and its pool. A test preloads this file
// instead, which loads the module TIDEMARK_PRELOAD in those threads too. The test must check that the module arrives.
const threads = process.getBuiltinModule('node:worker_threads');
const path = process.env.TIDEMARK_PRELOAD;

threads.Worker = new Proxy(threads.Worker, {
  construct(target, [script, options], subclass) {
    if (options?.workerData?.cachedScript !== undefined)
      options.execArgv = [...options.execArgv, '--require', path];
    return Reflect.construct(target, [script, options], subclass);
  },
});
process.getBuiltinModule('node:module').syncBuiltinESMExports();
require(path);
