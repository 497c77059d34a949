import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { cpuMsOf, maxRoundBytes, newDirectory } from '../common/machine.ts';
import type { Server, Target } from '../measure/bench-cluster.ts';
import { MAX_KEPT_BYTES } from '../measure/bench-cluster.ts';
import type { OpenClient } from '../measure/log-scenario.ts';
import { check } from '../measure/scenario.ts';
import { callInLoops } from '../workload/load.ts';
import { RECORD_BYTES, sampleRecords } from '../workload/records.ts';
import { freePorts } from './apache-kafka.ts';
import { optionalPackage } from './requirements.ts';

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
        child.once('error', reject);
        child.once('exit', (code) => reject(new Error(`redis-server ended with exit code ${code}`)));
        child.stdout.on('data', (text) => String(text).includes('Ready to accept connections') && resolve());
      });
    } catch (error) {
      await server.close();
      throw error;
    }
    return server;
  }

  get cpuMs(): number {
    return cpuMsOf(this.#child.pid as number);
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

/** One stream, which is emptied as often as a topic of Tidemark is. */
export async function streamServer(): Promise<Server> {
  const { Redis } = await optionalPackage('ioredis');
  const server = await RedisServer.start();
  const admin = new Redis({ port: server.port });
  let expected = 0;
  return {
    cpuMs: async () => server.cpuMs,
    check: async ({ records }) => {
      expected += records;
      check((await admin.xlen(STREAM)) === expected, 'the stream does not hold what was acknowledged');
      if (expected * RECORD_BYTES > MAX_KEPT_BYTES) {
        expected = 0;
        await admin.del(STREAM);
        await admin.bgrewriteaof();
        while (/aof_rewrite_(in_progress|scheduled):1/.test(await admin.info('persistence'))) await sleep(20);
      }
      const maxRecords = maxRoundBytes() / RECORD_BYTES;
      return { addresses: [`127.0.0.1:${server.port}`], topic: STREAM, maxRecords };
    },
    close: async () => {
      admin.disconnect();
      await server.close();
    },
  };
}

const CALLERS = 128;
const portOf = ({ addresses }: Target): string => addresses[0].split(':')[1];

export const NODE_CLIENTS = ['ioredis', 'node-redis'];

/** Each caller awaits one XADD. Both clients pipeline the commands of one event loop iteration. */
export const nodeClients: OpenClient = async (target) => {
  const [{ Redis }, { createClient }] = await Promise.all(['ioredis', '@redis/client'].map(optionalPackage));
  const port = Number(portOf(target));
  const ioredis = new Redis({ port, enableAutoPipelining: true });
  // A timer for each command would slow the client down.
  const nodeRedis = await createClient({
    socket: { port, host: '127.0.0.1' },
    commandOptions: { timeout: undefined },
  }).connect();
  const values = sampleRecords(CALLERS).map(({ value }) =>
    Buffer.from(value).toString('hex', 0, RECORD_BYTES / 2),
  );
  return {
    run: ({ topic, maxRecords }, durationMs, setting) => {
      const add =
        setting === 'ioredis'
          ? (caller: number) => ioredis.xadd(topic, '*', 'value', values[caller])
          : (caller: number) => nodeRedis.sendCommand(['XADD', topic, '*', 'value', values[caller]]);
      return callInLoops(CALLERS, durationMs, 1, add, maxRecords);
    },
    close: async () => [ioredis.disconnect(), nodeRedis.destroy()],
  };
};

/** Ways to have 128 commands in flight. */
export const C_CLIENTS = [1, 2, 4].map(
  (connections) => `redis-benchmark -c ${connections} -P ${CALLERS / connections}`,
);

/** Runs redis-benchmark. It takes a count instead of a duration, so each round's count follows from the last rate. */
export const redisBenchmark: OpenClient = async () => {
  let rate = 100_000;
  return {
    // This process only waits for redis-benchmark, and a process's CPU time includes its children that have ended.
    pid: process.pid,
    run: async (target, durationMs, setting = '') => {
      const records = CALLERS * Math.ceil((rate * durationMs) / 1000 / CALLERS);
      const [program, ...options] = `${setting} --csv -p ${portOf(target)} -n ${records}`.split(' ');
      const command = ['XADD', target.topic, '*', 'value', 'x'.repeat(RECORD_BYTES)];
      const { stdout } = await promisify(execFile)(program, [...options, ...command]);
      rate = Number(/^"XADD.*?","([\d.]+)"/m.exec(stdout)?.[1]);
      return { records, failed: 0, elapsedMs: (1000 * records) / rate };
    },
    close: async () => undefined,
  };
};
