import { Cluster, type Queue } from '../src/index.ts';
import { RECORD_BYTES, type RoundResult, type Scenario } from './scenario.ts';

const CALLERS = 8;
const CALL_JOBS = 512;
const CONCURRENCY = 50;
/** Leaves 32 bytes for the JSON syntax and the number. */
const TEXT = '.'.repeat(RECORD_BYTES - 32);

interface Value {
  readonly n: number;
  readonly text: string;
}

/** Jobs are sent, processed by an async handler and acknowledged, all in one thread, with one broker that writes files. */
export class QueueScenario implements Scenario {
  #cluster: Cluster | undefined;
  #queue: Queue<Value> | undefined;
  #sent = 0;
  readonly #done = new Set<number>();
  #repeated = 0;
  #onDone: () => void = () => undefined;

  async start(): Promise<void> {
    this.#cluster = await Cluster.start({ brokers: 1, durability: 'os' });
    this.#queue = this.#cluster.queue<Value>('jobs');
    this.#queue.process(async ({ value: { n } }) => this.#handle(n), { concurrency: CONCURRENCY });
  }

  async round(durationMs: number): Promise<RoundResult> {
    const startedMs = performance.now();
    const endMs = startedMs + durationMs;
    const before = this.#sent;
    this.#done.clear();
    const call = async (): Promise<void> => {
      while (performance.now() < endMs) {
        const jobs = Array.from({ length: CALL_JOBS }, () => ({ value: { n: this.#sent++, text: TEXT } }));
        await this.#queue?.sendBatch(jobs);
      }
    };
    await Promise.all(Array.from({ length: CALLERS }, call));
    const records = this.#sent - before;
    while (this.#done.size < records)
      await new Promise<void>((resolve) => {
        this.#onDone = resolve;
      });
    return { records, failed: 0, elapsedMs: performance.now() - startedMs, latenciesMs: [] };
  }

  /** Each job came once, and none is left. */
  async verify(): Promise<boolean> {
    // The last acknowledgements may be on their way.
    await new Promise((resolve) => setTimeout(resolve, 200));
    const { waiting, delayed, running, failed } = (await this.#queue?.stats()) ?? {
      waiting: -1,
      delayed: 0,
      running: 0,
      failed: 0,
    };
    return this.#repeated === 0 && waiting === 0 && delayed + running + failed === 0;
  }

  async close(): Promise<void> {
    await this.#cluster?.close();
  }

  #handle(n: number): void {
    if (this.#done.has(n)) this.#repeated++;
    this.#done.add(n);
    if (n === this.#sent - 1 || this.#done.size % CALL_JOBS === 0) this.#onDone();
  }
}
