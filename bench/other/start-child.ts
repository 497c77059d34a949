// Prints the milliseconds from `import` to the first acknowledged job: node start-child.js SYSTEM DIRECTORY
// It imports nothing else, because modules that were already loaded would not count toward that time.
const [system, dataDir] = process.argv.slice(2);
const load = (name: string) => import(name);

/** For each system: sends a job, and resolves to a function that closes the queue. */
const FIRST_SENDS: Readonly<Record<string, () => Promise<() => unknown>>> = {
  tidemark: async () => {
    const { openQueue } = await load('tidemark');
    const queue = await openQueue('jobs', { dataDir });
    await queue.send({ number: 1 });
    return () => queue.close();
  },
  plainjob: async () => {
    const [{ better, defineQueue }, sqlite] = await Promise.all([load('plainjob'), load('better-sqlite3')]);
    const queue = defineQueue({ connection: better(new sqlite.default(`${dataDir}/jobs.db`)) });
    queue.add('job', { number: 1 });
    return () => queue.close();
  },
};

const startedMs = performance.now();
const close = await FIRST_SENDS[system]();
const elapsedMs = performance.now() - startedMs;
await close();
console.log(elapsedMs);
