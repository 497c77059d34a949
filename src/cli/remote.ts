// Shared parts of the commands that work with a running cluster, of Tidemark or of Apache Kafka.
import { accessSync, constants, statSync } from 'node:fs';
import { join } from 'node:path';
import { Option } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import { clientOf, openSession } from '../cluster/client/open.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import type { ClusterStatus, Processes } from '../engine/common/status-types.ts';
import { CLUSTER_FILE } from '../engine/data-directory/cluster-file.ts';
import { guarded, holdsCluster, isDirectory } from '../engine/data-directory/directory-layout.ts';
import {
  type ClusterDescription,
  describeCluster,
  describeStorage,
  type StorageDescription,
  unknownName,
} from '../kafka/client/cluster-description.ts';
import { usableTopics } from '../monitor/status.ts';
import { CommandError, ExitCode, exitCodeOf, type Terminal } from './command-line.ts';
import { type LoginOptions, securityOf } from './security-options.ts';

/** Without a cluster, a command should not retry for minutes. */
const DELIVERY_TIMEOUT_MS = 30_000;
const HOST_TIMEOUT_MS = 5_000;

export interface RemoteOptions extends LoginOptions {
  readonly bootstrap: string;
  readonly data?: string;
  readonly json?: true;
}

/** The options of commands that change something. */
export interface ChangeOptions extends RemoteOptions {
  readonly dryRun?: true;
}

/** The program passes this to a command. */
export interface Surroundings {
  readonly terminal: Terminal;
  /** Sets the exit code, if it is not 0. */
  readonly done: (code: ExitCode) => void;
}

export interface RemoteCluster {
  readonly client: Client;
  /** Default: all topics. */
  describe(topics?: readonly string[]): Promise<ClusterDescription & { readonly processes?: Processes }>;
  describeStorage(): Promise<Pick<StorageDescription, 'failed' | 'sizes'>>;
}

const BOOTSTRAP_DEFAULT = '127.0.0.1:9092';
/** The options of these commands, in commander's form. */
export const BOOTSTRAP = new Option(
  '--bootstrap <addresses>',
  'brokers of the cluster, with commas between them',
)
  .default(BOOTSTRAP_DEFAULT)
  // An empty environment variable counts as unset.
  .argParser((addresses) => addresses.trim() || BOOTSTRAP_DEFAULT)
  .env('TIDEMARK_BOOTSTRAP');
export const JSON_LINES = ['--json', 'print one JSON object per line'] as const;
export const DRY_RUN = ['--dry-run', 'change nothing, and show what would change'] as const;

export async function withCluster<T>(
  options: RemoteOptions,
  use: (cluster: RemoteCluster) => Promise<T>,
): Promise<T> {
  const cluster = await (options.data === undefined ? overTcp(options) : inDirectory(options.data));
  try {
    return await use(cluster);
  } finally {
    await cluster.client.close();
  }
}

async function overTcp(options: RemoteOptions): Promise<RemoteCluster> {
  const addresses = options.bootstrap.split(/\s*,\s*/);
  const security = securityOf(options);
  const session = await openSession(addresses, DELIVERY_TIMEOUT_MS, undefined, security).catch((error) => {
    if (!(error instanceof TidemarkError) || error.code !== 'BROKER_FAILED') throw error;
    const advice =
      '--bootstrap takes the addresses. For a data directory, such as that of openQueue(), give --data DIR instead. `npx tidemark start` starts a cluster.';
    throw new CommandError(`${error.message} ${advice}`, ExitCode.FAILED);
  });
  return {
    client: clientOf(session),
    describe: (topics) => describeCluster(session, topics ?? null),
    describeStorage: () => describeStorage(session),
  };
}

/** Uses the host of a directory, or hosts it for the time of the command. */
async function inDirectory(dataDir: string): Promise<RemoteCluster> {
  // Commands over TCP do not wait for this code.
  const { checkDirectoryOptions, DirectoryClient } = await import('../cluster/processes/directory-client.ts');
  const settings = checkDirectoryOptions({
    dataDir,
    deliveryTimeoutMs: DELIVERY_TIMEOUT_MS,
    hostTimeoutMs: HOST_TIMEOUT_MS,
  });
  const { path } = settings;
  guarded('used', path, () => isDirectory(path) && accessSync(path, constants.X_OK));
  if (!holdsCluster(path))
    throw new CommandError(`There is no cluster in ${path}. Give --data the dataDir of your program.`);
  // Files that root creates here would lock their owner out.
  const isOwner = [statSync(join(path, CLUSTER_FILE)).uid, undefined].includes(process.getuid?.());
  // A command does not take over later, because a service that restarts would find its directory in use.
  const client = await DirectoryClient.open(
    isOwner
      ? {
          ...settings,
          hosts: 'at first',
          advice: 'Start the application that uses it, or run this command again.',
        }
      : { ...settings, advice: 'Start the application that uses it, or run this command as its owner.' },
  );
  return {
    client,
    describe: async (topics) => describeStatus(await client.status(), topics),
    describeStorage: async () => {
      const [{ brokers }, sizes] = await Promise.all([client.status(), client.storage()]);
      return {
        failed: new Set(brokers.filter(({ state }) => state === 'offline').map(({ id }) => id)),
        sizes,
      };
    },
  };
}

/** Returns what Kafka's protocol would tell of the cluster, and its processes. */
function describeStatus(
  status: ClusterStatus,
  names?: readonly string[],
): Awaited<ReturnType<RemoteCluster['describe']>> {
  const { clusterId, brokers, processes } = status;
  const all = usableTopics(status);
  const known = all.map(({ name }) => name);
  const missing = names?.find((name) => !known.includes(name));
  if (missing !== undefined) throw unknownName(missing, known);
  return {
    clusterId,
    processes,
    brokers: brokers
      .filter(({ state }) => state === 'running' || state === 'offline')
      .map(({ id, endpoint, rack }) => ({ id, endpoint: endpoint ?? '', rack })),
    topics: all
      .filter(({ name }) => names?.includes(name) ?? true)
      .map(({ name, isInternal, partitions }) => ({
        name,
        isInternal,
        partitions: partitions.map(({ id: partition, leader, replicas, isr, logStart, hwm }) => ({
          partition,
          leader,
          replicas,
          isr,
          logStart,
          hwm,
        })),
      }))
      .sort((one, other) => (one.name < other.name ? -1 : 1)),
  };
}

/** Waits for `work` on a topic. If no topic has the name, the error suggests a similar one. */
export async function withTopic<T>({ describe }: RemoteCluster, topic: string, work: Promise<T>): Promise<T> {
  try {
    return await work;
  } catch (error) {
    if (error instanceof TidemarkError && error.code === 'UNKNOWN_TOPIC_OR_PARTITION')
      await describe([topic]);
    throw error;
  }
}

/**
 * The errors for things that were deleted while a command looked at them, and for topics that are not queues.
 */
const NOTHING_THERE: ReadonlySet<string> = new Set([
  'GROUP_ID_NOT_FOUND',
  'UNKNOWN_TOPIC_OR_PARTITION',
  'INVALID_ARGUMENT',
]);

/**
 * Calls `ask` for each of the names, and resolves to the answers. If some fail, stderr says which and why,
 * and `done` gets the exit code. If all fail, it rejects. With `isListed`, the names do not come from the
 * user, so it is no mistake if one no longer exists.
 */
export async function eachOf<T>(
  names: readonly string[],
  ask: (name: string) => Promise<T>,
  { terminal, done }: Surroundings,
  isListed = false,
): Promise<T[]> {
  const answers = await Promise.allSettled(names.map(ask));
  const found = answers.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []));
  const sentences: string[] = [];
  let exitCode: ExitCode = ExitCode.FINE;
  for (const [n, answer] of answers.entries()) {
    if (answer.status === 'fulfilled') continue;
    const error: unknown = answer.reason;
    if (!(error instanceof TidemarkError)) throw error;
    if (isListed && NOTHING_THERE.has(error.code)) continue;
    const name = `'${names[n]}'`;
    sentences.push(error.message.includes(name) ? error.message : `${name}: ${error.message}`);
    exitCode = Math.max(exitCode, exitCodeOf(error)) as ExitCode;
  }
  if (sentences.length === 0) return found;
  if (found.length === 0) throw new CommandError(sentences.join('\ntidemark: '), exitCode);
  for (const sentence of sentences) terminal.err(`tidemark: ${sentence}\n`);
  done(exitCode);
  return found;
}
