import { fileURLToPath } from 'node:url';
import { checkBrokerIds, checkRacks, type Racks } from '../engine/client/argument-checks.ts';
import {
  type ClusterConfigInput,
  clusterConfig,
  describeClusterConfig,
  mergeProperties,
  parseClusterProperties,
} from '../engine/common/cluster-config.ts';
import {
  isCompacted,
  type PropertyValues,
  type TopicConfigInput,
  topicDefaults,
  withDefaults,
} from '../engine/common/config.ts';
import {
  argumentError,
  requireInteger,
  requireOneOf,
  requireOptions,
  TidemarkError,
} from '../engine/common/errors.ts';
import { DEFAULT_DELIVERY_TIMEOUT_MS, MAX_BROKERS_PER_PROCESS } from '../engine/common/limits.ts';
import { requireOutsideNextOutput } from '../engine/common/next-js.ts';
import { checkLogger, type Logger, type MetricRegistry } from '../engine/common/observers.ts';
import type { RecoveryProgress } from '../engine/common/status-types.ts';
import type { Durability } from '../engine/common/types.ts';
import type { CoordinatorOptions } from '../engine/coordinator/coordinator.ts';
import { ALL_BROKERS } from '../engine/core/metadata/records.ts';
import type { DataDirectory } from '../engine/data-directory/data-directory.ts';
import { realPath } from '../engine/data-directory/directory-layout.ts';
import { readMetadata } from '../engine/data-directory/metadata-reader.ts';
import { absolutePath } from '../engine/platform/deployment.ts';
import type { MaintenanceSettings } from '../engine/shared/control-messages.ts';
import {
  checkListen,
  checkSecurity,
  isLoopback,
  type ListenOptions,
  type ListenSettings,
} from '../kafka/main/listen-options.ts';
import { checkClusterRegistry } from '../monitor/exposition.ts';
import type { MonitorOptions } from '../monitor/monitor.ts';
import { isQueue } from '../queue/core/topic-policy.ts';
import { checkHttp, type HttpOptions, type HttpSettings } from './http-options.ts';

export interface ClusterOptions {
  /** The number of brokers, each in its own thread. Default: as many as `dataDir` has, or 1 for a new cluster. */
  readonly brokers?: number;
  /** The ids of the brokers, from 1 to 127. Default: as stored in `dataDir`, or 1, 2, 3 and so on. */
  readonly brokerIds?: readonly number[];
  /**
   * The maximum number of brokers that vote in the metadata quorum: 1, 3 or 5. A majority of them must be
   * running for any change to topics, leaders or in-sync replicas. Default: as stored in `dataDir`, or the
   * largest of these numbers for which there are enough brokers.
   */
  readonly controllers?: number;
  /**
   * The racks of the brokers. The replicas of each partition are spread across the racks. The racks are stored in
   * `dataDir`, and apply to later starts unless you pass different racks.
   */
  readonly racks?: Racks;
  /**
   * What an acknowledgement guarantees. The default is the value stored in `dataDir`, or 'os' for a new cluster. 'os'
   * means that the in-sync replicas have written the record to the operating system's page cache.
   */
  readonly durability?: Durability;
  /**
   * The data directory. Default: a temporary directory that is removed on close. `dataDir: undefined` is rejected,
   * except with durability 'memory'.
   */
  readonly dataDir?: string | URL;
  /** Serves Kafka clients over TCP. `true` listens on consecutive ports from 9092. */
  readonly listen?: boolean | ListenOptions;
  /** Serves the web console, metrics and health checks over HTTP. `true` listens on localhost, port 8080. */
  readonly http?: boolean | HttpOptions;
  /**
   * Topic defaults and cluster properties, under their Kafka names. Each value is stored in `dataDir`, and applies to
   * later starts unless you pass a different value.
   */
  readonly config?: TopicConfigInput & ClusterConfigInput;
  /** Receives a log entry for each operational event. Takes a pino logger, or one with the same interface. */
  readonly logger?: Logger;
  /** A prom-client registry to add the metrics to. */
  readonly registry?: MetricRegistry;
  /** How long sends and reads are retried before they fail. Default: 120,000. */
  readonly deliveryTimeoutMs?: number;
  /** Reports progress while startup recovers logs that were not closed cleanly. */
  readonly onRecovery?: (progress: RecoveryProgress) => void;
  /**
   * Whether the open cluster keeps the process alive. Default: true. With false, the process exits once
   * pending calls have completed and it has nothing else to do. The next start then recovers the logs.
   */
  readonly ref?: boolean;
  /**
   * For tests. If false, a broker that crashes or goes offline is not restarted, so that the test can examine it.
   *
   * @internal
   */
  readonly restartBrokers?: boolean;
  /**
   * For tests: how often and how fast sealed segments are compacted and checked.
   *
   * @internal
   */
  readonly maintenance?: Partial<MaintenanceSettings>;
}

const OPTIONS = [
  'brokers',
  'brokerIds',
  'controllers',
  'racks',
  'durability',
  'dataDir',
  'listen',
  'http',
  'config',
  'logger',
  'registry',
  'deliveryTimeoutMs',
  'onRecovery',
  'ref',
  'restartBrokers',
];

/** @internal */
export interface CheckedOptions {
  /** Options that are passed on to the coordinator unchanged. */
  readonly coordinator: Pick<
    CoordinatorOptions,
    'brokers' | 'racks' | 'onRecovery' | 'restartsBrokers' | 'maintenance'
  >;
  readonly dataDir: string | undefined;
  readonly deliveryTimeoutMs: number;
  readonly listen: ListenSettings | undefined;
  readonly http: HttpSettings | undefined;
  readonly monitoring: MonitorOptions;
  readonly isRef: boolean;
  /** `durability`, `controllers` and `config` are merged with the directory's stored settings by settingsIn(). */
  readonly durability: Durability | undefined;
  readonly controllers: number | undefined;
  readonly config: PropertyValues;
}

/**
 * Remembers the real path behind each symbolic link to a data directory. If a link is deleted and its path is opened
 * again, the original directory is used, instead of a new and empty one.
 */
const dataDirLinks = new Map<string, string>();

/**
 * Validates a directory option, and returns its absolute path with symbolic links resolved. A link may be part of an
 * application's release folder, which a deployment can delete while the directory is still in use.
 */
export function directoryPath(value: unknown, what = 'dataDir', links = dataDirLinks): string {
  const path = value instanceof URL && value.protocol === 'file:' ? fileURLToPath(value) : value;
  if (typeof path !== 'string' || path === '')
    throw argumentError(`${what} must be the path of a directory, or its URL`, value);
  if (path.includes('\0'))
    throw new TidemarkError('INVALID_ARGUMENT', `${what} must not contain a NUL byte.`);
  const real = realPath(absolutePath(path), links);
  requireOutsideNextOutput(what, real);
  return real;
}

/** @internal */
export function checkedOptions(options: ClusterOptions): CheckedOptions {
  // Accept the internal option `maintenance`, but do not advertise it in the error message for an unknown option.
  requireOptions('Cluster.start options', options, [
    ...OPTIONS,
    ...('maintenance' in Object(options) ? ['maintenance'] : []),
  ]);
  const { onRecovery, ref = true, durability } = options;
  const dataDir = options.dataDir === undefined ? undefined : directoryPath(options.dataDir);
  const { deliveryTimeoutMs = DEFAULT_DELIVERY_TIMEOUT_MS } = options;
  if (durability !== undefined) requireOneOf('durability', durability, ['memory', 'os', 'fsync'] as const);
  if (dataDir !== undefined && durability === 'memory') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      "durability 'memory' writes no files, so it takes no dataDir. Leave dataDir out, or choose durability 'os' or 'fsync'.",
    );
  }
  if (dataDir === undefined && 'dataDir' in options && durability !== 'memory') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      "dataDir is undefined. Pass a path, such as dataDir: './data', or leave dataDir out for a temporary directory that is removed on close.",
    );
  }
  if (onRecovery !== undefined && typeof onRecovery !== 'function')
    throw argumentError('onRecovery must be a function', onRecovery);
  const { brokers } = options;
  if (brokers !== undefined) requireInteger('brokers', brokers, 1, MAX_BROKERS_PER_PROCESS);
  const ids = checkBrokerIds(options.brokerIds, brokers);
  const listed =
    ids ?? (brokers === undefined ? undefined : Array.from({ length: brokers }, (_, n) => n + 1));
  const listen = checkListen(options.listen, listed);
  const http = checkHttp(options.http);
  if (http !== undefined && !isLoopback(http.host) && listen?.users === undefined)
    process.emitWarning(
      `The web console listens on ${http.host}, and anyone who can reach it can ${(http.role ?? 'view') === 'view' ? 'read' : 'read and change'} jobs and records. Set listen.users to require a login.`,
    );
  const controllers =
    options.controllers === undefined
      ? undefined
      : requireOneOf('controllers', options.controllers, [1, 3, 5] as const);
  checkConfig(options.config, durability ?? 'os');
  const config = parseClusterProperties(options.config);
  if (listen !== undefined) checkSecurity(config, listen);
  return {
    coordinator: {
      racks: checkRacks(options.racks, listed),
      brokers: ids ?? brokers,
      onRecovery,
      restartsBrokers: requireOneOf('restartBrokers', options.restartBrokers ?? true, [true, false]),
      maintenance: options.maintenance,
    },
    dataDir,
    deliveryTimeoutMs: requireInteger('deliveryTimeoutMs', deliveryTimeoutMs, 1),
    listen,
    http,
    monitoring: { logger: checkLogger(options.logger), registry: checkClusterRegistry(options.registry) },
    isRef: requireOneOf('ref', ref, [true, false]),
    durability,
    controllers,
    config,
  };
}

function checkConfig(given: object | undefined, durability: Durability) {
  const { values, ...settings } = clusterConfig(given);
  const config = withDefaults(values, topicDefaults(durability));
  if (isQueue(config))
    throw new TidemarkError(
      'INVALID_CONFIG',
      "The cleanup.policy 'queue' cannot be the default for all topics. Open each queue with queue(name), which creates its topic.",
    );
  return { ...settings, config };
}

/** @internal */
export type ClusterSettings = Awaited<ReturnType<typeof settingsIn>>;

/**
 * Merges the options of this start into the settings that are stored in the data directory. The caller must hold the
 * directory's lock.
 *
 * @internal
 */
export async function settingsIn(directory: DataDirectory, options: CheckedOptions) {
  const { path, isPersistent, durability } = directory;
  const before = directory.settings;
  const config = mergeProperties(before.config, options.config);
  const controllers = options.controllers ?? before.controllers;
  const users = options.listen ? options.listen.users && [...options.listen.users.keys()] : before.users;
  const checked = checkConfig(config, durability);
  const previous = checkConfig(before.config, durability);
  if (isPersistent && isCompacted(checked.config) !== isCompacted(previous.config))
    await requireOwnPolicies(path as string);
  return {
    coordinator: { ...options.coordinator, ...checked, controllers, durability },
    config: describeClusterConfig(config, checked.config),
    stored: { durability: durability === 'fsync' ? durability : undefined, controllers, config, users },
    isLowered: before.durability === 'fsync' && durability !== 'fsync',
  };
}

/**
 * Throws if any topic inherits the default cleanup.policy. This is called when a start would turn compaction on or off
 * in that default. The topic would then suddenly be compacted or, in the other direction, lose the latest values of its
 * keys to retention.
 */
async function requireOwnPolicies(path: string): Promise<void> {
  const image = await readMetadata(path, () => undefined);
  if (image === undefined || 'cleanup.policy' in image.brokerConfig(ALL_BROKERS)) return;
  const topic = image.topics().find(({ config }) => !('cleanup.policy' in config));
  if (topic === undefined) return;
  throw new TidemarkError(
    'INVALID_CONFIG',
    `The default cleanup.policy of ${path} cannot change between 'delete' and 'compact', because the topic '${topic.name}' uses it. Start without this setting, and give the policy to new topics instead.`,
  );
}
