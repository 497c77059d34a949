// A custom workload: `--callers 128 --size 256 --seconds 30 --brokers 1,3 --acks all --over tcp`.
import { totalmem } from 'node:os';
import { type Acks, type Client, connect, type Producer } from '../src/index.ts';
import { ClusterScenario, TOPIC_CONFIG } from './cluster-scenario.ts';
import { callInLoops, sampleRecords, singleLoad } from './load.ts';
import { recordsIn, type Server, tidemarkServer } from './peers/tcp.ts';
import { isDifference, ratioOf } from './report.ts';
import type { Result, RoundResult, Scenario, ScenarioEntry } from './scenario.ts';
import type { Spread } from './statistics.ts';
import { aligned, percent, rangeOf } from './text.ts';

export interface Workload {
  readonly callers: number;
  readonly size: number;
  readonly acks: Acks;
  readonly over: 'memory' | 'tcp';
}

const TOPIC = 'bench';
const PARTITIONS = 3;
/** Connections to three brokers, and a producer, with what Node.js keeps for them. */
const TCP_CALLER_BYTES = 400_000;
const CLOSE_MS = 500;
/** A promise, the record, and its copies on the way to a broker. */
const callerBytes = (size: number): number => 2_000 + 4 * size;

/** The name of a scenario says all that its process needs to know. */
export function scenarioNameOf({ callers, size, acks, over }: Workload, brokers: number): string {
  return `brokers=${brokers} callers=${callers} size=${size} acks=${acks} over=${over}`;
}

/** Returns undefined for other names. */
export function customScenario(name: string): ScenarioEntry | undefined {
  const found = /^brokers=(\d+) callers=(\d+) size=(\d+) acks=(all|0|1) over=(memory|tcp)$/.exec(name);
  if (found === null) return undefined;
  const [brokers, callers, size] = found.slice(1, 4).map(Number);
  const acks = found[4] === 'all' ? 'all' : (Number(found[4]) as 0 | 1);
  return {
    what: `${brokers === 1 ? 'one broker' : `${brokers} brokers`}, ${callers} callers`,
    recordBytes: size,
    make: () =>
      found[5] === 'tcp'
        ? new ManyProducers(brokers, callers, size, acks)
        : new ClusterScenario({ brokers, acks, load: singleLoad(callers, size) }),
  };
}

/** Each caller has at least two connections to a broker, and a broker accepts 2,000. */
const MAX_TCP_CALLERS = 500;

/** Returns an error message if the workload is more than this machine, or the brokers, can serve. */
export function checkWorkload({ callers, size, over }: Workload): string | undefined {
  if (over === 'tcp' && callers > MAX_TCP_CALLERS)
    return `${callers} callers would need more connections than a broker takes. Over TCP, --callers can be ${MAX_TCP_CALLERS} at most.`;
  const needed = callers * (callerBytes(size) + (over === 'tcp' ? TCP_CALLER_BYTES : 0));
  if (needed < totalmem() / 2) return undefined;
  const gib = (bytes: number): string => `${(bytes / 2 ** 30).toFixed(1)} GiB`;
  return `${callers} callers would need about ${gib(needed)}, and this machine has ${gib(totalmem())}. Try fewer --callers.`;
}

/** Callers over TCP, each with a producer and connections of its own. The brokers are another process. */
class ManyProducers implements Scenario {
  readonly #brokers: number;
  readonly #callers: number;
  readonly #size: number;
  readonly #acks: Acks;
  #server: Server | undefined;
  #clients: readonly Client[] = [];
  #producers: readonly Producer[] = [];
  #acknowledged = 0;
  #failed = 0;

  constructor(brokers: number, callers: number, size: number, acks: Acks) {
    this.#brokers = brokers;
    this.#callers = callers;
    this.#size = size;
    this.#acks = acks;
  }

  async start(): Promise<void> {
    // The same settings as over memory.
    const config = { ...TOPIC_CONFIG, 'default.replication.factor': this.#brokers };
    this.#server = await tidemarkServer([
      ...['--brokers', `${this.#brokers}`, '--durability', 'memory', '--topic', `${TOPIC}:${PARTITIONS}`],
      ...Object.entries(config).flatMap(([name, value]) => ['--config', `${name}=${value}`]),
    ]);
    const { brokers } = this.#server;
    this.#clients = await Promise.all(
      Array.from({ length: this.#callers }, () => connect({ brokers: [...brokers] })),
    );
    this.#producers = this.#clients.map((client) => client.producer({ acks: this.#acks }));
  }

  async round(durationMs: number): Promise<RoundResult> {
    const records = sampleRecords(Math.min(this.#callers, 512), this.#size);
    const result = await callInLoops(this.#callers, durationMs, 1, (caller) =>
      this.#producers[caller].send(TOPIC, records[caller % records.length]),
    );
    this.#acknowledged += result.records;
    this.#failed += result.failed;
    return result;
  }

  /** Only the count: a client cannot read single replicas. */
  async verify(): Promise<boolean> {
    const written = await recordsIn(this.#server?.brokers ?? [], TOPIC);
    const isMissing = this.#acks !== 0 && written < this.#acknowledged;
    return !isMissing && written <= this.#acknowledged + this.#failed;
  }

  async close(): Promise<void> {
    try {
      // After Ctrl-C the brokers may be gone, and records would wait for them.
      await Promise.all(this.#clients.map((client) => client.close({ timeoutMs: CLOSE_MS })));
    } finally {
      await this.#server?.close();
    }
  }
}

function many(count: number, what: string): string {
  return `${count.toLocaleString('en-US')} ${what}${count === 1 ? '' : 's'}`;
}

/** The ratio is measured round by round, so it may differ from that of the two rates in the table. */
function comparedWithFirst(ratio: Spread): string {
  return isDifference(ratio)
    ? `round by round ${percent(ratio.median)} of the first row (${rangeOf(ratio)})`
    : `no clear difference from the first row (${rangeOf(ratio)})`;
}

/** A row for each number of brokers. */
export function workloadTable(results: readonly Result[], { callers, size, acks, over }: Workload): string {
  const first = results[0]?.scenario;
  const rows = results.map((result) => {
    const { scenario, records, failed, recordsPerSecond, latencyMs } = result;
    const ratio = scenario === first ? undefined : ratioOf(results, scenario, first);
    return [
      `${/\d+/.exec(scenario)}`,
      recordsPerSecond.toLocaleString('en-US', { maximumSignificantDigits: 3 }),
      latencyMs?.p50.toFixed(2) ?? '-',
      latencyMs?.p99.toFixed(2) ?? '-',
      // Rounds down, so that 100 % means all.
      `${Math.floor((1000 * records) / Math.max(1, records + failed)) / 10} %`,
      ratio === undefined ? '' : comparedWithFirst(ratio),
    ];
  });
  if (rows.length === 0) return 'Nothing was measured yet.';
  const head = ['brokers', 'records/s', 'p50 ms', 'p99 ms', acks === 0 ? 'sent' : 'acknowledged', ''];
  return [
    `${many(callers, 'caller')}, each with one record of ${many(size, 'byte')} at a time, acks=${acks}, over ${over}`,
    '',
    ...aligned([head, ...rows]).map((line) => `  ${line}`),
  ].join('\n');
}
