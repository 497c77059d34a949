// The clients of Apache Kafka's system tests, each in a JVM of its own, and what they have printed.
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ToolEvent } from './verifiable-history.ts';

export const SESSION_MS = 6_000;
const RECORDS_PER_SECOND = 100;
const KEPT_LOG_LENGTH = 600;

/**
 * VerifiableProducer turns retries off, and with them idempotence. Requests time out before a broker that hangs is
 * fenced, so that producers resend batches that the leader has appended.
 */
const PRODUCER_CONFIG = 'enable.idempotence=true\nretries=2147483647\nrequest.timeout.ms=1000\n';
const CONSUMER_CONFIG = 'isolation.level=read_committed\nrequest.timeout.ms=3000\n';

/** Small transactions keep a copier behind the producers, and so busy. Large ones catch up in the end. */
const PACES = {
  slow: { 'transaction-size': 3, 'enable-random-aborts': true },
  fast: { 'transaction-size': 1_000 },
} as const;

export class Tool {
  readonly name: string;
  readonly events: ToolEvent[] = [];
  /** Maps each partition to the highest offset that this tool has written or read there. */
  readonly offsets = new Map<number, number>();
  /** Resolves once all its output has arrived. */
  readonly ended: Promise<void>;
  hasEnded = false;
  /** The end of its warnings. */
  log = '';
  readonly #child: ChildProcess;

  constructor(name: string, [program, ...args]: readonly string[], cwd: string) {
    this.name = name;
    const child = spawn(program, args, { cwd, stdio: ['ignore', 'pipe', 'pipe'] });
    this.#child = child;
    // A tool that is killed may leave half a line.
    let rest = '';
    child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      const lines = (rest + chunk).split('\n');
      rest = lines.pop() as string;
      for (const line of lines) {
        if (line.startsWith('{')) this.#add(JSON.parse(line));
        else this.#warn(`${line}\n`);
      }
    });
    child.stderr.setEncoding('utf8').on('data', (chunk: string) => this.#warn(chunk));
    child.on('error', (error) => this.#warn(error.message));
    this.ended = new Promise((resolve) => {
      child.on('close', () => {
        this.hasEnded = true;
        resolve();
      });
    });
  }

  /** After SIGTERM, a producer waits for its sends, and a consumer leaves its group. */
  end(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.#child.kill(signal);
    return this.ended;
  }

  #add(event: ToolEvent): void {
    this.events.push(event);
    if (event.name === 'producer_send_success' || event.name === 'record_data')
      this.offsets.set(event.partition, Math.max(event.offset, this.offsets.get(event.partition) ?? 0));
  }

  #warn(text: string): void {
    this.log = (this.log + text).slice(-KEPT_LOG_LENGTH);
  }
}

/** Starts tools for one cluster. None of them outlives `close()` or this process. */
export class Tools {
  readonly all: Tool[] = [];
  readonly #java: readonly string[];
  readonly #brokers: string;
  readonly #directory = mkdtempSync(join(tmpdir(), 'tidemark-interop-verifiable-'));
  readonly #killAll = (): Promise<unknown> => Promise.all(this.all.map((tool) => tool.end('SIGKILL')));

  constructor(java: readonly string[], addresses: readonly string[]) {
    this.#java = java;
    this.#brokers = addresses.join(',');
    writeFileSync(join(this.#directory, 'producer.properties'), PRODUCER_CONFIG);
    writeFileSync(join(this.#directory, 'consumer.properties'), CONSUMER_CONFIG);
    process.on('exit', this.#killAll);
  }

  producer(topic: string, prefix: number): Tool {
    return this.#start('VerifiableProducer', {
      'bootstrap-server': this.#brokers,
      'command-config': 'producer.properties',
      topic,
      'value-prefix': prefix,
      // Records without a key would stay on one partition for seconds.
      'repeating-keys': 16,
      throughput: RECORDS_PER_SECOND,
    });
  }

  /** Its group has the name of the topic. */
  consumer(topic: string, protocol: 'classic' | 'consumer'): Tool {
    return this.#start('VerifiableConsumer', {
      'bootstrap-server': this.#brokers,
      'command-config': 'consumer.properties',
      topic,
      'group-id': topic,
      'group-protocol': protocol,
      ...(protocol === 'classic' && { 'session-timeout': SESSION_MS }),
      verbose: true,
    });
  }

  /** It ends by itself once it has copied what the partition had at its start. */
  copier(id: string, input: string, partition: number, output: string, pace: keyof typeof PACES): Tool {
    return this.#start('TransactionalMessageCopier', {
      'broker-list': this.#brokers,
      'input-topic': input,
      'input-partition': partition,
      'output-topic': output,
      'transactional-id': id,
      'consumer-group': id,
      ...PACES[pace],
      // The next copier cannot fetch its offset until the open transaction of a killed one has timed out.
      'transaction-timeout': SESSION_MS,
      'use-group-metadata': true,
    });
  }

  async close(): Promise<void> {
    await this.#killAll();
    process.off('exit', this.#killAll);
    rmSync(this.#directory, { recursive: true, force: true });
  }

  #start(name: string, options: Readonly<Record<string, string | number | true>>): Tool {
    const args = Object.entries(options).flatMap(([option, value]) =>
      value === true ? [`--${option}`] : [`--${option}`, `${value}`],
    );
    const tool = new Tool(name, [...this.#java, `org.apache.kafka.tools.${name}`, ...args], this.#directory);
    this.all.push(tool);
    return tool;
  }
}
