// Shared by the commands that connect to a running Tidemark or Apache Kafka cluster.
import { accessSync, constants } from 'node:fs';
import { Command, Option } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import { clientOf, openSession } from '../cluster/client/open.ts';
import { checkDirectoryOptions, DirectoryClient } from '../cluster/processes/directory-client.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import type { ClusterStatus, Processes } from '../engine/common/status-types.ts';
import type { MinIsrSetting } from '../engine/core/replication/min-isr.ts';
import { isBackup } from '../engine/data-directory/backup/backup-files.ts';
import { guarded, holdsCluster, isDirectory } from '../engine/data-directory/directory-layout.ts';
import {
  type ClusterDescription,
  describeCluster,
  describeMinIsr,
  describeStorage,
  findUnreachable,
  type StorageDescription,
  unknownName,
} from '../kafka/client/cluster-description.ts';
import { LOGIN_HINT } from '../kafka/client/connection.ts';
import type { Problem } from '../monitor/problems.ts';
import { usableTopics } from '../monitor/status.ts';
import { type CommandContext, CommandError, ExitCode, exitCodeOf, printError } from './command-line.ts';
import { type LoginOptions, securityOf } from './security-options.ts';

/** Shorter than the library's default, because a command should not retry for minutes if the cluster is unreachable. */
const DELIVERY_TIMEOUT_MS = 30_000;
const HOST_TIMEOUT_MS = 5_000;

export interface RemoteOptions extends LoginOptions {
  readonly bootstrap: string;
  readonly data?: string;
  readonly json?: true;
}

export interface ChangeOptions extends RemoteOptions {
  readonly dryRun?: true;
}

export interface RemoteCluster {
  readonly client: Client;
  /** Describes the brokers and the given topics. Without `topics`, it describes all topics. */
  describe(topics?: readonly string[]): Promise<ClusterDescription & { readonly processes?: Processes }>;
  /** Asks the directory's host for the cluster's problems. Undefined over TCP, which has no such request. */
  readonly problems?: () => Promise<Problem[]>;
  describeStorage(): Promise<Pick<StorageDescription, 'failed' | 'sizes'>>;
  /** Maps the id of each running broker that is unreachable over TCP to the reason. With --data, the map is empty. */
  findUnreachable(): Promise<ReadonlyMap<number, string>>;
  /**
   * Resolves to a topic's min.insync.replicas as it was configured. The default depends on the number of replicas, and
   * describeTopicConfig() would only return the value for the current number.
   */
  minIsrOf(topic: string): Promise<MinIsrSetting>;
}

const DEFAULT_BOOTSTRAP = '127.0.0.1:9092';
export const BOOTSTRAP = new Option('--bootstrap <addresses>', 'comma-separated broker addresses')
  .default(DEFAULT_BOOTSTRAP)
  // An empty environment variable counts as unset.
  .argParser((addresses) => addresses.trim() || DEFAULT_BOOTSTRAP)
  .env('TIDEMARK_BOOTSTRAP');
export const JSON_LINES = ['--json', 'print one JSON object per line'] as const;
export const DRY_RUN = ['--dry-run', 'only show what would change'] as const;

export function remoteCommand(name: string, description: string): Command {
  return new Command(name).description(description).addOption(BOOTSTRAP);
}

export async function withCluster<T>(
  options: RemoteOptions,
  use: (cluster: RemoteCluster) => Promise<T>,
): Promise<T> {
  // Reject the URL of a database first, because the errors below would print the URL with its password.
  if (/^(rediss?|postgres(ql)?):\/\//.test(options.data ?? options.bootstrap))
    throw new CommandError(
      'Only `tidemark queues move` works with Redis and PostgreSQL. To manage a queue there, use its API or createConsole().',
    );
  const cluster = await (options.data === undefined
    ? connectOverTcp(options)
    : connectToDirectory(options.data));
  let result: T;
  try {
    result = await use(cluster);
  } catch (error) {
    // Ignore an error of close(), as on a full disk. It would hide the command's error, which says what was written.
    await cluster.client.close().catch(() => undefined);
    throw error;
  }
  await cluster.client.close();
  return result;
}

/**
 * Like withCluster(), but for a command that changes something. If the metadata quorum has no majority, this fails
 * immediately, instead of letting the change run into its timeout.
 *
 * A command that only writes to one topic passes it as `topic`. Such a command may run without a majority, provided
 * that every partition of the topic has a leader and none of its in-sync replicas is down.
 */
export function changeCluster<T>(
  options: ChangeOptions,
  use: (cluster: RemoteCluster) => Promise<T>,
  topic?: string,
): Promise<T> {
  return withCluster(options, async (cluster) => {
    if (options.dryRun) return use(cluster);
    const { admin, session } = cluster.client;
    // Skip the check if this request fails: Apache Kafka does not support it, and the user may not be authorized.
    const brokers = await admin.describeBrokers().catch(() => []);
    const down = brokers.filter(({ state }) => state === 'stopped' || state === 'failed').map(({ id }) => id);
    const voters = brokers.filter(({ isVoter }) => isVoter).map(({ id }) => id);
    const absent = voters.filter((id) => down.includes(id));
    // A quorum with a single voter always has a majority, because that voter keeps running when its broker stops.
    if (voters.length <= 1 || absent.length < voters.length / 2) return use(cluster);
    const written = topic === undefined ? undefined : await session.metadata.find(topic);
    if (written?.partitions.every(({ leader, isr }) => leader !== -1 && !isr.some((id) => down.includes(id))))
      return use(cluster);
    throw new CommandError(
      `Nothing was changed, because the metadata quorum has no majority: of its ${voters.length} voters, the brokers ${absent.join(', ')} are down. First run \`tidemark brokers start ${absent[0]}\`.`,
      ExitCode.FAILED,
    );
  });
}

async function connectOverTcp(options: RemoteOptions): Promise<RemoteCluster> {
  const addresses = options.bootstrap.split(/\s*,\s*/);
  const security = securityOf(options);
  const session = await openSession(addresses, DELIVERY_TIMEOUT_MS, undefined, security).catch((error) => {
    if (!(error instanceof TidemarkError) || error.code !== 'BROKER_FAILED') throw error;
    if (error.message.includes(LOGIN_HINT))
      throw new CommandError(
        `The cluster at ${options.bootstrap} is running, but closes connections without a login. Add --login USER, with the password in TIDEMARK_PASSWORD.`,
      );
    const hint =
      'Set the addresses with --bootstrap. For a data directory, such as that of openQueue(), use --data DIR instead. `npx tidemark start` starts a cluster.';
    throw new CommandError(`${error.message} ${hint}`, ExitCode.FAILED);
  });
  return {
    client: clientOf(session),
    describe: (topics) => describeCluster(session, topics ?? null),
    describeStorage: () => describeStorage(session),
    findUnreachable: () => findUnreachable(session),
    minIsrOf: (topic) => describeMinIsr(session, topic),
  };
}

/** Connects to the directory's host, or hosts the directory while the command runs. */
export async function openDirectory(dataDir: string): Promise<DirectoryClient> {
  const settings = checkDirectoryOptions({
    dataDir,
    deliveryTimeoutMs: DELIVERY_TIMEOUT_MS,
    hostTimeoutMs: HOST_TIMEOUT_MS,
  });
  const { path } = settings;
  guarded('used', path, () => isDirectory(path) && accessSync(path, constants.X_OK));
  if (isBackup(path))
    throw new CommandError(
      `${path} is a backup, and could not be updated any more if this command opened it. Check it with \`tidemark log verify\`, or restore it with \`tidemark start --data\` or your application.`,
    );
  if (!holdsCluster(path))
    throw new CommandError(`There is no cluster in ${path}. Set --data to the dataDir of your application.`);
  // With 'at first', the command hosts the directory only if there is no host now. It never takes over from a host that
  // exits later, because that host may be a restarting service, which would then find its directory locked.
  const hint = 'Start the application that uses it, or run this command again.';
  return DirectoryClient.open({ ...settings, hosts: 'at first', hint });
}

async function connectToDirectory(dataDir: string): Promise<RemoteCluster> {
  const client = await openDirectory(dataDir);
  return {
    client,
    describe: async (topics) => describeStatus(await client.status(), topics),
    problems: () => client.problems(),
    findUnreachable: async () => new Map(),
    minIsrOf: async (topic) => (await client.session.topic(topic)).config['min.insync.replicas'],
    describeStorage: async () => {
      const [{ brokers }, sizes] = await Promise.all([client.status(), client.storage()]);
      return {
        failed: new Set(brokers.filter(({ state }) => state === 'offline').map(({ id }) => id)),
        sizes,
      };
    },
  };
}

/** Converts a cluster's status to the description that a client gets over TCP, and adds the list of processes. */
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

/** Awaits `work`. If the topic does not exist, the error suggests a similar name. */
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
 * The error codes for which forEachName() skips a listed name. They mean that the group or topic was deleted after it
 * was listed, or that the topic is not a queue.
 */
const SKIPPED_CODES: ReadonlySet<string> = new Set([
  'GROUP_ID_NOT_FOUND',
  'UNKNOWN_TOPIC_OR_PARTITION',
  'QUEUE_NOT_FOUND',
  'INVALID_ARGUMENT',
]);

/**
 * Calls `action` for each name, and resolves to the successful results. If some calls fail, it prints their errors and
 * sets the exit code. If calls fail and none succeeds, it rejects.
 *
 * Set `isListed` if the names come from the cluster rather than from the user. A name that no longer exists is then
 * skipped silently.
 */
export async function forEachName<T>(
  names: readonly string[],
  action: (name: string) => Promise<T>,
  context: CommandContext,
  isListed = false,
): Promise<T[]> {
  const results = await Promise.allSettled(names.map(action));
  const values = results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []));
  const messages: string[] = [];
  let exitCode: ExitCode = ExitCode.OK;
  for (const [n, result] of results.entries()) {
    if (result.status === 'fulfilled') continue;
    const error: unknown = result.reason;
    if (!(error instanceof TidemarkError)) throw error;
    if (isListed && SKIPPED_CODES.has(error.code)) continue;
    const name = `'${names[n]}'`;
    messages.push(error.message.includes(name) ? error.message : `${name}: ${error.message}`);
    exitCode = Math.max(exitCode, exitCodeOf(error)) as ExitCode;
  }
  if (messages.length === 0) return values;
  if (values.length === 0) throw new CommandError(messages.join('\ntidemark: '), exitCode);
  for (const message of messages) printError(context, message);
  context.setExitCode(exitCode);
  return values;
}
