import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { callInLoops, sampleRecords } from '../load.ts';
import { newDirectory } from '../machine.ts';
import { Missing, type RoundResult, type Scenario } from '../scenario.ts';
import { freePorts } from './apache-kafka.ts';

/** Loads a package that the user may have installed beside ours. */
// biome-ignore lint/suspicious/noExplicitAny: the types of these packages are not installed.
export async function optionalPackage(name: string): Promise<any> {
  try {
    return await import(name);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') throw error;
    throw new Missing(
      `the package ${name} is not installed (npm install --no-save plainjob better-sqlite3@12)`,
    );
  }
}

/**
 * A private Redis with an append-only file. It responds after it has written to the file, and syncs every
 * second: what it acknowledges survives the kill of the process, as with Tidemark's durability 'os'.
 */
export class RedisServer {
  readonly port: number;
  readonly #child: ChildProcess;

  private constructor(port: number, child: ChildProcess) {
    this.port = port;
    this.#child = child;
  }

  static async start(): Promise<RedisServer> {
    const [port] = await freePorts(1);
    const options = {
      port,
      dir: newDirectory(),
      bind: '127.0.0.1',
      appendonly: 'yes',
      appendfsync: 'everysec',
      'auto-aof-rewrite-percentage': 0,
      save: '',
    };
    const args = Object.entries(options).flatMap(([name, value]) => [`--${name}`, String(value)]);
    const child = spawn('redis-server', args, { stdio: ['ignore', 'pipe', 'inherit'] });
    const server = new RedisServer(port, child);
    try {
      await new Promise<void>((resolve, reject) => {
        child.once('error', () => reject(new Missing('redis-server is not on the PATH')));
        child.once('exit', (code) => reject(new Error(`redis-server ended with exit code ${code}`)));
        child.stdout.on('data', (text) => String(text).includes('Ready to accept connections') && resolve());
      });
    } catch (error) {
      await server.close();
      throw error;
    }
    return server;
  }

  async close(): Promise<void> {
    const isRunning = this.#child.pid !== undefined && this.#child.exitCode === null;
    if (isRunning) {
      const exited = once(this.#child, 'exit');
      this.#child.kill();
      await exited;
    }
  }
}

const STREAM = 'bench';

interface RedisClient {
  xadd(...parts: readonly (string | number | Uint8Array)[]): Promise<string>;
  xinfo(...parts: readonly string[]): Promise<unknown[]>;
  quit(): Promise<unknown>;
}

/** One XADD for each record. The client puts the commands of one event loop iteration into one packet. */
export class RedisStreams implements Scenario {
  #server: RedisServer | undefined;
  #client: RedisClient | undefined;
  #acknowledged = 0;

  async start(): Promise<void> {
    const { Redis } = await optionalPackage('ioredis');
    this.#server = await RedisServer.start();
    this.#client = new Redis({ port: this.#server.port, enableAutoPipelining: true });
  }

  async round(durationMs: number): Promise<RoundResult> {
    const records = sampleRecords(128).map(({ value }) => Buffer.from(value));
    const result = await callInLoops(
      records.length,
      durationMs,
      1,
      async (caller) => await this.#client?.xadd(STREAM, '*', 'value', records[caller]),
    );
    this.#acknowledged += result.records;
    return result;
  }

  async verify(): Promise<boolean> {
    const facts = (await this.#client?.xinfo('STREAM', STREAM)) ?? [];
    return facts[facts.indexOf('entries-added') + 1] === this.#acknowledged;
  }

  async close(): Promise<void> {
    await this.#client?.quit();
    await this.#server?.close();
  }
}
