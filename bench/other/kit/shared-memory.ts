// What do positions, channels, rings and bells cost, in one thread and between two?
import { Worker } from 'node:worker_threads';
import { Bench } from 'tinybench';
import {
  ChannelReader,
  ChannelWriter,
  channelBytes,
  loadPosition,
  RingReader,
  RingWriter,
  ringBytes,
  Sleeper,
  storePosition,
  wakeSleeper,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { terminateSafely } from '../../../src/engine/platform/thread-end.ts';
import {
  AT,
  CAPACITY,
  OUR_BELL,
  OUR_COUNTER,
  THEIR_BELL,
  THEIR_COUNTER,
  type WorkerTask,
} from './shared-memory-worker.ts';

const TASK_MS = 120;
/** How many operations one task does, so that the clock's resolution does not matter. */
const OPERATIONS = 1000;
const BURST = 32;
const LARGE_CAPACITY = 1 << 23;
const SIZES = [32, 1024, 65_536];
const CROSSINGS = 4_000_000;
const ROUND_TRIPS = 40_000;

/** Uses the results, so that the compiler keeps the loops. */
let sink = 0;

async function measure(tasks: Record<string, () => void>, operations: number, unit: string): Promise<void> {
  const bench = new Bench({ time: TASK_MS, warmupTime: TASK_MS / 2 });
  for (const [name, task] of Object.entries(tasks)) bench.add(name, task);
  await bench.run();
  for (const { name, result } of bench.tasks) {
    if (result.state !== 'completed') throw new Error(`${name} did not complete`);
    const nanoseconds = (result.latency.p50 * 1e6) / operations;
    console.log(`${name.padEnd(50)} ${nanoseconds.toFixed(1).padStart(8)} ns/${unit}`);
  }
}

function repeated(operation: (round: number) => void): () => void {
  return () => {
    for (let round = 0; round < OPERATIONS; round += 1) operation(round);
  };
}

async function measurePositions(): Promise<void> {
  const buffer = new SharedArrayBuffer(256);
  const int32 = new Int32Array(buffer);
  const bigint64 = new BigInt64Array(buffer);
  const base = 5 * 2 ** 32;
  const tasks = {
    'position: store': repeated((round) => storePosition(int32, 0, base + round)),
    'position: store, high bits change': repeated((round) => storePosition(int32, 0, (round & 1) * base)),
    'position: load': repeated(() => {
      sink += loadPosition(int32, 0);
    }),
    'the same with BigInt64Array: store': repeated((round) => {
      Atomics.store(bigint64, 8, BigInt(base + round));
    }),
    'the same with BigInt64Array: load': repeated(() => {
      sink += Number(Atomics.load(bigint64, 8));
    }),
    'one word: Atomics.store (fence of a ring reader)': repeated((round) => {
      Atomics.store(int32, 32, round);
    }),
    'one word: Atomics.load (fence of a ring writer)': repeated(() => {
      sink += Atomics.load(int32, 32);
    }),
    'one word: Atomics.exchange': repeated((round) => {
      sink += Atomics.exchange(int32, 32, round);
    }),
    'bell: wake a thread that is awake': repeated(() => {
      if (wakeSleeper(int32, 48)) sink += 1;
    }),
  };
  await measure(tasks, OPERATIONS, 'operation');
}

/** Writes and reads bursts of messages, with or without a payload. */
function channelTask(size: number, payload: Uint8Array | undefined): () => void {
  const buffer = new SharedArrayBuffer(channelBytes(LARGE_CAPACITY));
  const bytes = new Uint8Array(buffer);
  const writer = new ChannelWriter(buffer, 0, LARGE_CAPACITY);
  const reader = new ChannelReader(buffer, 0, LARGE_CAPACITY);
  return () => {
    for (let count = 0; count < BURST; count += 1) {
      const offset = writer.reserve(size, count);
      if (payload !== undefined) bytes.set(payload, offset);
      writer.commit();
    }
    writer.publish();
    while (reader.next()) sink += bytes[reader.offset] as number;
    reader.release();
  };
}

function ringTask(size: number, payload: Uint8Array | undefined): () => void {
  const buffer = new SharedArrayBuffer(ringBytes(LARGE_CAPACITY));
  const bytes = new Uint8Array(buffer);
  const writer = new RingWriter(buffer, 0, LARGE_CAPACITY);
  const reader = new RingReader(buffer, 0, LARGE_CAPACITY);
  return () => {
    for (let count = 0; count < BURST; count += 1) {
      const offset = writer.reserve(size, count);
      if (payload !== undefined) bytes.set(payload, offset);
      writer.commit();
    }
    writer.publish();
    while (reader.next()) {
      sink += bytes[reader.offset] as number;
      if (!reader.intact()) throw new Error('the writer has overtaken the reader');
    }
  };
}

async function measureQueues(): Promise<void> {
  const tasks: Record<string, () => void> = {};
  for (const size of SIZES) {
    const payload = new Uint8Array(size).fill(7);
    tasks[`channel: ${size} bytes, frame alone`] = channelTask(size, undefined);
    tasks[`channel: ${size} bytes, payload copied in`] = channelTask(size, payload);
    tasks[`ring: ${size} bytes, frame alone`] = ringTask(size, undefined);
    tasks[`ring: ${size} bytes, payload copied in`] = ringTask(size, payload);
  }
  await measure(tasks, BURST, 'message');
}

/** Starts the other thread, and waits until it is ready. */
async function startWorker(workerData: WorkerTask): Promise<Worker> {
  const worker = new Worker(new URL('./shared-memory-worker.js', import.meta.url), {
    workerData,
    execArgv: [],
  });
  await new Promise((resolve, reject) => {
    worker.once('message', resolve);
    worker.once('error', reject);
  });
  return worker;
}

async function measureCrossing(role: 'channel' | 'ring', size: number): Promise<void> {
  const buffer = new SharedArrayBuffer(AT + channelBytes(CAPACITY) + ringBytes(CAPACITY));
  const int32 = new Int32Array(buffer);
  const reader =
    role === 'channel' ? new ChannelReader(buffer, AT, CAPACITY) : new RingReader(buffer, AT, CAPACITY);
  const sleeper = new Sleeper(int32, OUR_BELL);
  const hasWork = (): boolean => reader.hasWork();
  const worker = await startWorker({ buffer, role, rounds: CROSSINGS, size });
  const startedMs = performance.now();
  let received = 0;
  while (received < CROSSINGS) {
    sleeper.sleepSync(hasWork);
    let count = 0;
    for (; count < 512 && reader.next(); count += 1) {
      sink += int32[reader.offset / 4] as number;
      if (reader instanceof RingReader && !reader.intact())
        throw new Error('the writer has overtaken the reader');
    }
    received += count;
    if (reader instanceof ChannelReader) reader.release();
    else storePosition(int32, THEIR_COUNTER, reader.position);
    wakeSleeper(int32, THEIR_BELL);
  }
  const seconds = (performance.now() - startedMs) / 1000;
  const millions = (CROSSINGS / seconds / 1e6).toFixed(2);
  console.log(
    `${`${role} between two threads, ${size} bytes`.padEnd(50)} ${millions.padStart(8)} million messages/s`,
  );
  await terminateSafely(() => worker.terminate());
}

async function measureBells(role: 'bell sync' | 'bell async'): Promise<void> {
  const buffer = new SharedArrayBuffer(AT);
  const int32 = new Int32Array(buffer);
  const sleeper = new Sleeper(int32, OUR_BELL);
  const worker = await startWorker({ buffer, role, rounds: ROUND_TRIPS, size: 0 });
  const microseconds = new Float64Array(ROUND_TRIPS);
  let round = 1;
  const hasResponded = (): boolean => Atomics.load(int32, OUR_COUNTER) === round;
  for (; round <= ROUND_TRIPS; round += 1) {
    const startedMs = performance.now();
    Atomics.store(int32, THEIR_COUNTER, round);
    wakeSleeper(int32, THEIR_BELL);
    if (role === 'bell sync') sleeper.sleepSync(hasResponded);
    else await sleeper.sleep(hasResponded);
    microseconds[round - 1] = (performance.now() - startedMs) * 1000;
  }
  microseconds.sort();
  const [median, high] = [0.5, 0.99].map((share) => microseconds[Math.floor(ROUND_TRIPS * share)] as number);
  const name = `${role}: round trip between two threads`;
  console.log(
    `${name.padEnd(50)} ${median?.toFixed(1).padStart(8)} us p50 ${high?.toFixed(1).padStart(8)} us p99`,
  );
  await terminateSafely(() => worker.terminate());
}

export async function run(): Promise<void> {
  await measurePositions();
  await measureQueues();
  for (const size of [32, 1024]) {
    await measureCrossing('channel', size);
    await measureCrossing('ring', size);
  }
  await measureBells('bell sync');
  await measureBells('bell async');
  if (Number.isNaN(sink)) throw new Error('a result is not a number');
}
