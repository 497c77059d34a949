// Measures how many bytes each operation leaves in V8's old generation, on the client's thread and on the brokers'.
// Run this file to print all paths, or those that its arguments name. With --sources, it also prints who allocated.
import { Session } from 'node:inspector/promises';
import { basename } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { type Client, Cluster, connect } from '../../src/index.ts';

const CALLERS = 128;
const CONSUMERS = 16;
const TOPIC = 'orders';
const record = { value: Buffer.alloc(256, 'x') };

/** Each of these functions is one caller, which has one operation in flight. */
type Callers = (() => Promise<unknown>)[];
type Open = () => Promise<Client | Cluster>;

const times = <T>(count: number, make: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, index) => make(index));

function consumers(open: Open, commitsEach: boolean): Promise<Callers> {
  const callers = times(CONSUMERS, async (index) => {
    const [client, topic] = [await open(), `${TOPIC}-${index}`];
    await client.admin.createTopic(topic, { partitions: 1 });
    const producer = client.producer();
    const consumer = client.consumer({ group: topic, topics: topic });
    let onRecord = (): void => undefined;
    void consumer.run(() => onRecord());
    return async () => {
      const received = new Promise<void>((resolve) => {
        onRecord = resolve;
      });
      await Promise.all([producer.send(topic, record), received]);
      if (commitsEach) await consumer.commit();
    };
  });
  return Promise.all(callers);
}

async function jobs(open: Open, concurrency: number): Promise<Callers> {
  const queue = (await open()).queue<number, number>('jobs');
  queue.process(async ({ value }) => value, { concurrency });
  return times(concurrency, (index) => async () => queue.result(await queue.send(index)));
}

const WORKLOADS: Record<string, (open: Open) => Promise<Callers>> = {
  /** One producer, which batches the records of all callers. */
  async send(open) {
    const producer = (await open()).producer();
    return times(CALLERS, () => () => producer.send(TOPIC, record));
  },
  /** One request for each record. Over TCP, each producer has connections of its own. */
  producers: (open) =>
    Promise.all(
      times(CALLERS, async () => {
        const producer = (await open()).producer();
        return () => producer.send(TOPIC, record);
      }),
    ),
  /** Reads that find their record. */
  async read(open) {
    const client = await open();
    await client.producer().send(TOPIC, { ...record, partition: 0 });
    return times(CALLERS, () => () => client.read(TOPIC, { partition: 0, offset: 0 }));
  },
  /** A record's way to a consumer, whose fetch has waited for it. */
  consume: (open) => consumers(open, false),
  /** The same, with a commit of each offset. */
  commit: (open) => consumers(open, true),
  /** A job's round trip, from adding it to its result. */
  jobs: (open) => jobs(open, CALLERS),
  /** The same with one caller, so that no two jobs share a request. */
  job: (open) => jobs(open, 1),
};

const PATHS = Object.keys(WORKLOADS).flatMap((name) => [name, `${name}.tcp`]);

export interface Bytes {
  /** Bytes per operation that reached the old generation and were garbage by the end. */
  readonly garbage: number;
  /** Bytes per operation that a full collection at the end has kept. */
  readonly stored: number;
}

/** Runs on each thread. Returns the function that ends the measurement, and tells the bytes of all operations. */
function watchOldGeneration(): () => Bytes {
  const v8 = process.getBuiltinModule('node:v8');
  v8.setFlagsFromString('--expose-gc');
  const gc: (options?: { type: 'minor' }) => void = process.getBuiltinModule('node:vm').runInNewContext('gc');
  const isOld = (space: string): boolean => space === 'old_space' || space === 'large_object_space';
  const used = (): number =>
    v8.getHeapSpaceStatistics().reduce((sum, s) => sum + (isOld(s.space_name) ? s.space_used_size : 0), 0);
  // The second collection finishes the sweeping of the first, and promotes what that has left young.
  const live = (): number => [gc(), gc(), used()][2] as number;
  const start = live();
  const profiler = new v8.GCProfiler();
  profiler.start();
  return () => {
    // What is still young has not shown yet whether it survives.
    gc({ type: 'minor' });
    gc({ type: 'minor' });
    const sizes = profiler
      .stop()
      .statistics.flatMap(({ beforeGC, afterGC }) => [beforeGC, afterGC])
      .map(({ heapSpaceStatistics }) =>
        heapSpaceStatistics.reduce((sum, s) => sum + (isOld(s.spaceName) ? s.spaceUsedSize : 0), 0),
      );
    const series = [start, ...sizes, used()];
    const grown = series.slice(1).reduce((sum, size, index) => sum + Math.max(0, size - series[index]), 0);
    const stored = Math.max(0, live() - start);
    return { garbage: Math.max(0, grown - stored), stored };
  };
}

/** Sends an inspector command to one thread. The inspector also reaches a broker that waits in `Atomics.wait`. */
// biome-ignore lint/suspicious/noExplicitAny: each command has its own result
type Post = (method: string, params?: object) => Promise<any>;

async function brokersOf(session: Session): Promise<Post[]> {
  const brokers: Post[] = [];
  const responses = new Map<number, (result: unknown) => void>();
  session.on('NodeWorker.receivedMessageFromWorker', ({ params }) => {
    const { id, result } = JSON.parse(params.message);
    responses.get(id)?.(result);
  });
  session.on('NodeWorker.attachedToWorker', ({ params: { sessionId, workerInfo } }) => {
    if (!/broker/i.test(workerInfo.title + basename(workerInfo.url))) return;
    brokers.push(
      (method, params) =>
        new Promise((resolve) => {
          const id = responses.size;
          responses.set(id, resolve);
          const message = JSON.stringify({ id, method, params });
          void session.post('NodeWorker.sendMessageToWorker', { sessionId, message });
        }),
    );
  });
  await session.post('NodeWorker.enable', { waitForDebuggerOnStart: false });
  return brokers;
}

async function evaluate(post: Post, expression: string): Promise<Bytes> {
  const { result, exceptionDetails } = await post('Runtime.evaluate', { expression, returnByValue: true });
  if (exceptionDetails !== undefined) throw new Error(result.description);
  return result.value;
}

async function run(callers: Callers, operations: number): Promise<void> {
  let left = operations;
  await Promise.all(
    callers.map(async (call) => {
      while (left-- > 0) await call();
    }),
  );
}

interface Allocations {
  readonly callFrame: { readonly functionName: string; readonly url: string; readonly lineNumber: number };
  readonly selfSize: number;
  readonly children: readonly Allocations[];
}

/** Prints the functions whose objects have survived the young generation. */
function printSources(heads: readonly Allocations[], operations: number): void {
  const bytes = new Map<string, number>();
  const visit = ({ callFrame, selfSize, children }: Allocations, caller: string): void => {
    const { functionName, url, lineNumber } = callFrame;
    const name =
      url === '' ? `${functionName} in ${caller}` : `${functionName} ${basename(url)}:${lineNumber + 1}`;
    bytes.set(name, (bytes.get(name) ?? 0) + selfSize / operations);
    for (const child of children) visit(child, name);
  };
  for (const head of heads) visit(head, '');
  for (const [name, size] of [...bytes].sort((a, b) => b[1] - a[1]).slice(0, 12))
    if (size >= 8) console.log(size.toFixed(0).padStart(10), name);
}

/** The brokers' figure is the sum of all three. */
export async function promotedBytes(
  path: string,
  operations: number,
  hasSources = false,
): Promise<Record<'client' | 'brokers', Bytes>> {
  const [workload, transport] = path.split('.');
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory', listen: { port: 0 } });
  const clients: Client[] = [];
  const session = new Session();
  try {
    session.connect();
    await cluster.admin.createTopic(TOPIC, { partitions: 3 });
    const callers = await WORKLOADS[workload](async () => {
      if (transport === undefined) return cluster;
      const client = await connect({ brokers: cluster.addresses });
      clients.push(client);
      return client;
    });
    await run(callers, operations / 4);
    const brokers = await brokersOf(session);
    await run(callers, CALLERS);
    if (brokers.length !== 3) throw new Error(`The inspector has found ${brokers.length} of 3 brokers.`);
    const threads: Post[] = [(method, params) => session.post(method, params), ...brokers];
    for (const post of threads) {
      await evaluate(post, `void (globalThis.endWatch = (${watchOldGeneration})())`);
      const sampling = { samplingInterval: 2048, includeObjectsCollectedByMajorGC: true };
      if (hasSources) await post('HeapProfiler.startSampling', sampling);
    }
    await run(callers, operations);
    const [client, ...others] = await Promise.all(threads.map((post) => evaluate(post, 'endWatch()')));
    if (hasSources) {
      const heads = await Promise.all(
        threads.map(async (post) => (await post('HeapProfiler.stopSampling')).profile.head),
      );
      console.log('client');
      printSources(heads.slice(0, 1), operations);
      console.log('brokers');
      printSources(heads.slice(1), operations);
    }
    const perOperation = (all: readonly Bytes[]): Bytes => ({
      garbage: Math.round(all.reduce((sum, { garbage }) => sum + garbage, 0) / operations),
      stored: Math.round(all.reduce((sum, { stored }) => sum + stored, 0) / operations),
    });
    return { client: perOperation([client]), brokers: perOperation(others) };
  } finally {
    session.disconnect();
    await Promise.all(clients.map((client) => client.close()));
    await cluster.close();
  }
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const options = { sources: { type: 'boolean' }, operations: { type: 'string', default: '20000' } } as const;
  const { values, positionals } = parseArgs({ options, allowPositionals: true });
  for (const path of positionals.length > 0 ? positionals : PATHS)
    console.log(
      path.padEnd(14),
      JSON.stringify(await promotedBytes(path, Number(values.operations), values.sources)),
    );
}
