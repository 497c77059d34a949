// The least that a queue of Tidemark's shape must do: a worker on this thread, the queue on another, and shared memory
// between them. Per round trip, the queue writes the outcomes and the new leases to a file with one checksum, keeps the
// positions of 10,000 results, and reads the next values from the file. A job is handed out only for a free slot.
//
//   requests:  [number, length, result as JSON] for each outcome
//   responses: [number, length, value as JSON] for each lease
import { once } from 'node:events';
import { closeSync, openSync, readSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';
import { crc32 } from 'node:zlib';
import { newDirectory } from '../common/machine.ts';
import type { RoundResult } from '../common/round.ts';
import { check, type Scenario } from '../measure/scenario.ts';

/** How many finished jobs are kept, as in Tidemark by default. */
const KEPT_JOBS = 10_000;
const MAX_JOBS_PER_ROUND = 200_000;
const TEXT = 'x'.repeat(240);

/** The words of each side have a cache line of their own. `REQUEST` and `RESPONSE` count the round trips. */
const [REQUEST, REQUEST_BYTES, FREE_SLOTS] = [0, 1, 2];
const [RESPONSE, RESPONSE_BYTES] = [16, 17];
const ENDED = -1;
const WORDS_BYTES = 256;
const MESSAGE_BYTES = 1 << 20;
const PAGE_BYTES = 1 << 16;
const HEADER_BYTES = 8;
const CHECKSUM_BYTES = 4;

interface Backlog {
  readonly memory: SharedArrayBuffer;
  readonly jobs: number;
}

interface StoredJob {
  readonly id: string;
  readonly number: number;
  readonly valueAt: number;
  state: 'waiting' | 'running' | 'completed';
  resultAt: number;
}

const viewsOf = (memory: SharedArrayBuffer) => ({
  words: new Int32Array(memory),
  request: Buffer.from(memory, WORDS_BYTES, MESSAGE_BYTES),
  response: Buffer.from(memory, WORDS_BYTES + MESSAGE_BYTES, MESSAGE_BYTES),
});

function publish(words: Int32Array, word: number, trip: number): void {
  Atomics.store(words, word, trip);
  Atomics.notify(words, word);
}

/** Returns the number of the round trip that follows `last`, or `ENDED`. */
function nextRequest(words: Int32Array, last: number): number {
  while (Atomics.load(words, REQUEST) === last) Atomics.wait(words, REQUEST, last);
  return Atomics.load(words, REQUEST);
}

/** The queue's side: stores a backlog, reports that, and serves requests until the worker ends. */
function serve({ memory, jobs }: Backlog, file: number): void {
  const { words, request, response } = viewsOf(memory);
  const value = Buffer.from(JSON.stringify({ text: TEXT }));
  const [entry, page] = [Buffer.alloc(MESSAGE_BYTES), Buffer.alloc(PAGE_BYTES)];
  const byId = new Map<string, StoredJob>();
  const [waiting, kept]: StoredJob[][] = [[], []];
  let [fileEnd, next, oldestKept, pageAt] = [0, 0, 0, -PAGE_BYTES];
  for (let number = 0; number < jobs; number++) {
    const job: StoredJob = { id: `job-${number}`, number, valueAt: fileEnd, state: 'waiting', resultAt: 0 };
    byId.set(job.id, job);
    waiting.push(job);
    fileEnd += writeSync(file, value, 0, value.length, fileEnd);
  }
  parentPort?.postMessage('stored');

  for (let trip = nextRequest(words, 0); trip !== ENDED; trip = nextRequest(words, trip)) {
    let entryBytes = CHECKSUM_BYTES + request.copy(entry, CHECKSUM_BYTES, 0, words[REQUEST_BYTES]);
    for (let at = CHECKSUM_BYTES; at < entryBytes; at += HEADER_BYTES + entry.readInt32LE(at + 4)) {
      const job = waiting[entry.readInt32LE(at)];
      job.state = 'completed';
      job.resultAt = fileEnd + at;
      kept.push(job);
    }
    while (kept.length - oldestKept > KEPT_JOBS) byId.delete(kept[oldestKept++].id);

    let at = 0;
    for (let slots = words[FREE_SLOTS]; slots > 0 && next < jobs; slots--) {
      const job = waiting[next++];
      job.state = 'running';
      entryBytes = entry.writeInt32LE(job.number, entryBytes);
      if (job.valueAt + value.length > pageAt + PAGE_BYTES) {
        pageAt = job.valueAt;
        readSync(file, page, 0, PAGE_BYTES, pageAt);
      }
      const stored = page.subarray(job.valueAt - pageAt, job.valueAt - pageAt + value.length);
      crc32(stored);
      response.writeInt32LE(job.number, at);
      response.writeInt32LE(stored.length, at + 4);
      at += HEADER_BYTES + stored.copy(response, at + HEADER_BYTES);
    }

    entry.writeUInt32LE(crc32(entry.subarray(CHECKSUM_BYTES, entryBytes)));
    fileEnd += writeSync(file, entry, 0, entryBytes, fileEnd);
    words[RESPONSE_BYTES] = at;
    publish(words, RESPONSE, trip);
  }
}

const handler = async (job: { id: string; value: { text: string } }): Promise<number> =>
  job.value.text.length + job.id.length;

/** The worker's side. Resolves when the last outcome is stored, to whether the last response had no more jobs. */
async function work({ memory, jobs }: Backlog, concurrency: number): Promise<boolean> {
  const { words, request, response } = viewsOf(memory);
  let outcomes: (readonly [number: number, result: number])[] = [];
  for (let trip = 1, done = 0; done < jobs; trip++) {
    let at = 0;
    for (const [number, result] of outcomes) {
      const length = request.write(JSON.stringify(result), at + HEADER_BYTES);
      request.writeInt32LE(number, at);
      request.writeInt32LE(length, at + 4);
      at += HEADER_BYTES + length;
    }
    words[REQUEST_BYTES] = at;
    words[FREE_SLOTS] = concurrency;
    publish(words, REQUEST, trip);
    // A notification can arrive late, and then ends the wait of the next round trip.
    do await Atomics.waitAsync(words, RESPONSE, trip - 1).value;
    while (Atomics.load(words, RESPONSE) !== trip);
    done += outcomes.length;

    const running: Promise<(typeof outcomes)[number]>[] = [];
    for (at = 0; at < words[RESPONSE_BYTES]; ) {
      const number = response.readInt32LE(at);
      const end = at + HEADER_BYTES + response.readInt32LE(at + 4);
      const job = {
        id: `job-${number}`,
        value: JSON.parse(response.toString('utf8', at + HEADER_BYTES, end)),
      };
      running.push(handler(job).then((result) => [number, result]));
      at = end;
    }
    outcomes = await Promise.all(running);
  }
  publish(words, REQUEST, ENDED);
  return outcomes.length === 0;
}

/** Measures the floor. Like the other queues, it keeps its thread between rounds, so that its code stays optimized. */
export class FloorScenario implements Scenario {
  readonly #concurrency: number;
  #queue!: Worker;
  #jobsPerMs = 0;

  constructor(concurrency: number) {
    this.#concurrency = concurrency;
  }

  async start(): Promise<void> {
    this.#queue = new Worker(new URL(import.meta.url), { workerData: { floorDirectory: newDirectory() } });
  }

  async round(durationMs: number): Promise<RoundResult> {
    // A round needs more jobs than KEPT_JOBS, or no finished job would be evicted.
    const jobs = Math.min(
      MAX_JOBS_PER_ROUND,
      Math.max(2 * KEPT_JOBS, Math.round(this.#jobsPerMs * durationMs)),
    );
    const backlog = { memory: new SharedArrayBuffer(WORDS_BYTES + 2 * MESSAGE_BYTES), jobs };
    this.#queue.postMessage(backlog);
    await once(this.#queue, 'message');
    const startedMs = performance.now();
    check(await work(backlog, this.#concurrency), 'not every job was handled exactly once');
    const elapsedMs = performance.now() - startedMs;
    this.#jobsPerMs = jobs / elapsedMs;
    return { records: jobs, failed: 0, elapsedMs };
  }

  async close(): Promise<void> {
    await this.#queue?.terminate();
  }
}

if (!isMainThread && workerData?.floorDirectory !== undefined) {
  parentPort?.on('message', (backlog: Backlog) => {
    const file = openSync(join(workerData.floorDirectory, 'log'), 'w+');
    serve(backlog, file);
    closeSync(file);
  });
}
