// Real servers for the tests, each on a free port and in a temporary directory. None outlives the process of its test.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, existsSync, mkdtempSync, readdirSync, writeFileSync } from 'node:fs';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import { freePorts, until } from '../threads/fixtures.ts';
import { findKafka, javaOptions } from './kafka-tools.ts';

export interface Server {
  readonly url: string;
  /** Kills all processes of the server with SIGKILL, and starts it again with the same port and data. */
  restart(whileDown?: () => Promise<unknown>): Promise<void>;
  /** Ends the server and removes its data. */
  stop(): Promise<void>;
  /** The end of what the server has printed, which may explain a failure. */
  output(): string;
}

interface ServerOptions {
  readonly password?: string;
  /** Whether the server syncs each write to the disk before it answers. */
  readonly durable?: boolean;
}

/** The programs that each server needs, and the Debian packages that have them. */
const PROGRAMS = {
  Redis: { 'redis-server': 'redis-server' },
  PostgreSQL: { initdb: 'postgresql', postgres: 'postgresql' },
  Kafka: { java: 'default-jdk-headless', mvn: 'maven' },
} as const;
type ServerName = keyof typeof PROGRAMS;

const DEBIAN_POSTGRES = '/usr/lib/postgresql';
const KAFKA_VERSION = '4.3.1';
const KAFKA_CLUSTER = fileURLToPath(new URL('../../../test/interop/KafkaCluster.java', import.meta.url));
const START_LIMIT_MS = 120_000;
const KEPT_OUTPUT_LENGTH = 20_000;

/**
 * Returns uvu's `test` for tests that need these servers. If one is not installed, the tests are skipped by name,
 * except in CI, where they fail.
 */
export function testWith(...servers: ServerName[]): (name: string, run: () => Promise<void>) => void {
  const reason = servers.map(whyMissing).find((each) => each !== undefined);
  const runs = reason === undefined || Boolean(process.env.CI);
  return (name, run) => {
    if (!runs) console.log(`skipped: ${name}: ${reason}`);
    (runs ? test : test.skip)(name, run);
  };
}

/** `configure` returns further settings. The two ports after the server's own are free. */
export async function startRedis(
  { password, durable = false }: ServerOptions = {},
  configure?: (port: number) => object,
): Promise<Server> {
  const program = pathOf('redis-server', 'Redis');
  const port = await freePorts();
  const settings = {
    bind: '127.0.0.1',
    port,
    save: '',
    appendonly: durable ? 'yes' : 'no',
    appendfsync: 'always',
    'maxmemory-policy': 'noeviction',
    requirepass: password ?? '',
    ...configure?.(port),
  };
  return serve(
    `redis://${password === undefined ? '' : `:${encodeURIComponent(password)}@`}127.0.0.1:${port}`,
    {
      directory: makeDirectory('redis'),
      command: [program, ...Object.entries(settings).flatMap(([name, value]) => [`--${name}`, `${value}`])],
      ready: 'Ready to accept connections',
    },
  );
}

export async function startPostgres({ password, durable = false }: ServerOptions = {}): Promise<Server> {
  const initdb = pathOf('initdb', 'PostgreSQL');
  const postgres = pathOf('postgres', 'PostgreSQL');
  const port = await freePorts();
  const directory = makeDirectory('postgres');
  // PostgreSQL refuses to run as root.
  const user = process.getuid?.() === 0 ? idsOf('nobody') : undefined;
  if (user !== undefined) chownSync(directory, user.uid, user.gid);
  writeFileSync(join(directory, 'password'), password ?? 'unused', { mode: 0o644 });
  const auth = `--auth=${password === undefined ? 'trust' : 'scram-sha-256'}`;
  const settings = {
    listen_addresses: '127.0.0.1',
    port,
    unix_socket_directories: '',
    // The queue suite has dozens of queues open at a time, each with up to 13 connections.
    max_connections: 1_000,
    fsync: durable ? 'on' : 'off',
    // The default leaves files in /dev/shm after SIGKILL.
    dynamic_shared_memory_type: 'mmap',
  };
  const login = password === undefined ? 'tidemark' : `tidemark:${encodeURIComponent(password)}`;
  return serve(`postgres://${login}@127.0.0.1:${port}/postgres`, {
    directory,
    user,
    setUp: [
      initdb,
      '-D',
      'data',
      '-U',
      'tidemark',
      auth,
      '--pwfile=password',
      '--locale=C',
      '-E',
      'UTF8',
      '--no-sync',
    ],
    command: [
      ...[postgres, '-D', 'data'],
      ...Object.entries(settings).map(([name, value]) => `--${name}=${value}`),
    ],
    // A standby is ready to accept "read-only connections".
    ready: 'database system is ready to accept',
    // SIGKILL would leave a segment of shared memory behind.
    stopSignal: 'QUIT',
  });
}

export const STORES = { Redis: startRedis, PostgreSQL: startPostgres } as const;
export type StoreName = keyof typeof STORES;
export const STORE_NAMES = Object.keys(STORES) as StoreName[];

/** Returns a function that starts each store at its first use. The servers stop after the file's last test. */
export function sharedServers(options?: ServerOptions): (store: StoreName) => Promise<Server> {
  const servers: Partial<Record<StoreName, Promise<Server>>> = {};
  test.after(async () => {
    for (const server of Object.values(servers)) await (await server).stop();
  });
  return (store) => (servers[store] ??= STORES[store](options));
}

/**
 * Starts three brokers of Apache Kafka. The `url` is their addresses, separated by commas. `jars` is the directory
 * of another release than the usual one.
 */
export async function startKafka(jars?: string): Promise<Server> {
  const java = await javaCommand(jars);
  const firstPort = await freePorts(4);
  const brokers = [0, 1, 2].map((n) => `127.0.0.1:${firstPort + n}`);
  const controller = `127.0.0.1:${firstPort + 3}`;
  const directory = makeDirectory('kafka');
  const files = brokers.map((address, n) => {
    const settings = {
      'node.id': n + 1,
      'process.roles': n === 0 ? 'broker,controller' : 'broker',
      listeners: `PLAINTEXT://${address}${n === 0 ? `,CONTROLLER://${controller}` : ''}`,
      'controller.quorum.voters': `1@${controller}`,
      'controller.listener.names': 'CONTROLLER',
      'log.dirs': `data-${n + 1}`,
      'default.replication.factor': 3,
      'authorizer.class.name': 'org.apache.kafka.metadata.authorizer.StandardAuthorizer',
      'super.users': 'User:ANONYMOUS',
      // Some checks write timestamps of 1970.
      'log.retention.ms': -1,
      // A busy machine must not get a broker fenced.
      'broker.session.timeout.ms': 60_000,
      // The rest saves time and memory.
      'group.initial.rebalance.delay.ms': 0,
      'transaction.abort.timed.out.transaction.cleanup.interval.ms': 200,
      'offsets.topic.num.partitions': 3,
      'transaction.state.log.num.partitions': 3,
      'log.cleaner.dedupe.buffer.size': 4 << 20,
    };
    const file = join(directory, `${n + 1}.properties`);
    writeFileSync(
      file,
      Object.entries(settings)
        .map(([name, value]) => `${name}=${value}\n`)
        .join(''),
    );
    return file;
  });
  return serve(brokers.join(','), {
    directory,
    command: [...java, KAFKA_CLUSTER, ...files],
    ready: 'All nodes have started.',
  });
}

/** Runs MirrorMaker 2 as connect-mirror-maker.sh does. */
export async function startMirrorMaker(properties: string): Promise<Omit<Server, 'url'>> {
  const java = await javaCommand();
  const directory = makeDirectory('mirror-maker');
  // The default scans all jars for plugins, which takes seconds.
  writeFileSync(join(directory, 'mm2.properties'), `${properties}\nplugin.discovery=service_load\n`);
  const main = 'org.apache.kafka.connect.mirror.MirrorMaker';
  return serve('', {
    directory,
    command: [...java, `-Dorg.slf4j.simpleLogger.log.${main}=info`, main, 'mm2.properties'],
    ready: 'Kafka MirrorMaker started',
  });
}

/** A JVM with Kafka's classes, tuned for a short life on few cores. */
export async function javaCommand(jars?: string): Promise<string[]> {
  const java = pathOf('java', 'Kafka');
  const found =
    jars !== undefined ? { jars } : await findKafka(KAFKA_VERSION, ['connect-mirror'], console.log);
  if (typeof found === 'string') throw new Error(found);
  const tuning = ['-Xmx768m', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-XX:-UsePerfData'];
  // The codecs unpack their native libraries into the temporary directory.
  return [java, ...tuning, '-Djava.io.tmpdir=.', ...javaOptions(found.jars, 'warn')];
}

/** Starts one node of the release in `jars`, with Kafka's defaults wherever possible. */
export async function startKafkaNode(jars: string): Promise<Server> {
  const java = await javaCommand(jars);
  const port = await freePorts(2);
  const directory = makeDirectory('kafka');
  const settings = [
    'node.id=1',
    'process.roles=broker,controller',
    `listeners=PLAINTEXT://127.0.0.1:${port},CONTROLLER://127.0.0.1:${port + 1}`,
    `advertised.listeners=PLAINTEXT://127.0.0.1:${port}`,
    `controller.quorum.voters=1@127.0.0.1:${port + 1}`,
    'controller.listener.names=CONTROLLER',
    `log.dirs=${join(directory, 'data')}`,
    // A busy machine must not get the broker fenced.
    'broker.session.timeout.ms=60000',
  ];
  writeFileSync(join(directory, 'server.properties'), settings.join('\n'));
  return serve(`127.0.0.1:${port}`, {
    directory,
    command: [...java, KAFKA_CLUSTER, 'server.properties'],
    ready: 'All nodes have started.',
  });
}

interface Launch {
  /** The working directory, which is removed at the end. */
  readonly directory: string;
  readonly user?: { readonly uid: number; readonly gid: number } | undefined;
  /** A command that prepares the directory. */
  readonly setUp?: readonly string[];
  readonly command: readonly string[];
  /** What the server prints once it serves clients. */
  readonly ready: string;
  readonly stopSignal?: string;
}

/**
 * A shell runs the server and waits for a line or the end of its input. The input ends even if SIGKILL ends the
 * test, which no exit handler would notice. PostgreSQL's children leave its process group, so they are killed by id.
 */
const KEEPER = `
directory=$PWD signal=$1; shift
"$@" </dev/null 2>&1 & server=$!
exec >/dev/null
if read -r _; then
  kill -STOP $server; kill -KILL $(pgrep -P $server) $server; wait
else
  kill -$signal $server; wait; rm -rf "$directory"
fi`;

/** Starts a command under the keeper. */
function keep(command: readonly string[], { directory, user, stopSignal = 'KILL' }: Launch) {
  const keeper = spawn('sh', ['-c', KEEPER, 'keeper', stopSignal, ...command], {
    ...user,
    cwd: directory,
    detached: true,
    stdio: ['pipe', 'pipe', 'ignore'],
  });
  const closed = once(keeper, 'close');
  const handles = [keeper, keeper.stdin as Socket, keeper.stdout as Socket];
  // A test that forgets to stop its server must still end.
  for (const handle of handles) handle.unref();
  const end = async (order: string): Promise<void> => {
    for (const handle of handles) handle.ref();
    if (keeper.stdin.writable) keeper.stdin.end(order);
    await closed;
  };
  let output = '';
  keeper.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    output = output.slice(-KEPT_OUTPUT_LENGTH) + chunk;
  });
  return {
    kill: () => end('kill\n'),
    stop: () => end(''),
    output: () => output,
    async printed(text: string): Promise<void> {
      try {
        await until(
          'it is ready',
          () => output.includes(text) || keeper.stdout.readableEnded,
          START_LIMIT_MS,
        );
        if (!output.includes(text)) throw new Error('it has ended');
      } catch (error) {
        await end('');
        throw new Error(`The server in ${directory} did not start: ${(error as Error).message}\n${output}`);
      }
    },
  };
}

async function serve(url: string, launch: Launch): Promise<Server> {
  const { setUp, command, ready } = launch;
  const prepare =
    setUp === undefined ? [] : ['sh', '-c', `${setUp.map(quoted).join(' ')} && exec "$@"`, 'set-up'];
  let running = keep([...prepare, ...command], launch);
  await running.printed(ready);
  return {
    url,
    async restart(whileDown) {
      await running.kill();
      try {
        await whileDown?.();
      } finally {
        running = keep(command, launch);
        await running.printed(ready);
      }
    },
    stop: () => running.stop(),
    output: () => running.output(),
  };
}

function quoted(word: string): string {
  return `'${word.replaceAll("'", `'\\''`)}'`;
}

function makeDirectory(server: string): string {
  return mkdtempSync(join(tmpdir(), `tidemark-interop-${server}-`));
}

function idsOf(user: string): { uid: number; gid: number } {
  const [uid, gid] = ['-u', '-g'].map((option) =>
    Number(execFileSync('id', [option, user], { encoding: 'utf8' })),
  );
  return { uid, gid };
}

function findProgram(name: string): string | undefined {
  const versions = existsSync(DEBIAN_POSTGRES) ? readdirSync(DEBIAN_POSTGRES).sort().reverse() : [];
  const debian = versions.map((version) => join(DEBIAN_POSTGRES, version, 'bin'));
  return [...(process.env.PATH ?? '').split(delimiter), ...debian]
    .map((directory) => join(directory, name))
    .find((path) => existsSync(path));
}

export function whyMissing(server: ServerName): string | undefined {
  const missing = Object.entries(PROGRAMS[server]).find(([name]) => findProgram(name) === undefined);
  return (
    missing && `${server} needs ${missing[0]} on the PATH. On Debian, install the package ${missing[1]}.`
  );
}

function pathOf(program: string, server: ServerName): string {
  const reason = whyMissing(server);
  if (reason !== undefined) throw new Error(reason);
  return findProgram(program) as string;
}
