import { fileURLToPath } from 'node:url';
import { checkHttp, type HttpOptions, type HttpSettings } from '../console/http-options.ts';
import { checkRacks, type Racks } from '../engine/client/argument-checks.ts';
import {
  type ClusterConfigDescription,
  type ClusterConfigInput,
  clusterConfig,
  describeClusterConfig,
} from '../engine/common/cluster-config.ts';
import { type TopicConfigInput, topicConfig, topicDefaults } from '../engine/common/config.ts';
import {
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../engine/common/errors.ts';
import { DEFAULT_DELIVERY_TIMEOUT_MS, MAX_BROKERS_PER_PROCESS } from '../engine/common/limits.ts';
import type { RecoveryProgress } from '../engine/common/status-types.ts';
import type { Durability } from '../engine/common/types.ts';
import type { CoordinatorOptions } from '../engine/coordinator/coordinator.ts';
import type { HostSettings } from '../engine/data-directory/host-settings.ts';
import type { MaintenanceSettings } from '../engine/shared/control-messages.ts';
import {
  checkListen,
  isLoopback,
  type ListenOptions,
  type ListenSettings,
} from '../kafka/main/listen-options.ts';
import { checkLogger, type Logger } from '../monitor/event-log.ts';
import { checkRegistry, type MetricRegistry } from '../monitor/exposition.ts';
import type { MonitorOptions } from '../monitor/monitor.ts';

export interface ClusterOptions {
  /**
   * The number of brokers. Each is a thread of its own. Default: as many as dataDir has, or 1 for a new one.
   */
  readonly brokers?: number;
  /**
   * The largest number of brokers that vote on the metadata: 1, 3 or 5. More than half of them must run for
   * any change of topics, leaders or in-sync replicas. Default: the largest odd number up to 5 for which
   * there are brokers.
   */
  readonly controllers?: number;
  /**
   * The brokers' racks. A topic's replicas are spread over them. A dataDir keeps the racks until others are
   * given.
   */
  readonly racks?: Racks;
  /**
   * What an acknowledgement means. Default 'os': the in-sync replicas have written the record to the page
   * cache.
   */
  readonly durability?: Durability;
  /** The directory of all data. Default: a temporary one, which is removed on close. */
  readonly dataDir?: string | URL;
  /**
   * Serves clients in other processes, which speak the protocol of Kafka. `true`: on port 9092 and the
   * following ones.
   */
  readonly listen?: boolean | ListenOptions;
  /** Serves the live page, metrics and health checks over HTTP. `true`: on port 8080 of this machine. */
  readonly http?: boolean | HttpOptions;
  /** Defaults for topics, and properties of the cluster, under Kafka's names. */
  readonly config?: TopicConfigInput & ClusterConfigInput;
  /**
   * Gets a line for each event that somebody may have to know about. A pino logger, or one with the same
   * interface.
   */
  readonly logger?: Logger;
  /** A registry of prom-client, to which the metrics are added. */
  readonly registry?: MetricRegistry;
  /** How long sends and reads are retried before they fail. Default 120,000. */
  readonly deliveryTimeoutMs?: number;
  /** Called with the progress while a start checks logs that were not closed cleanly. */
  readonly onRecovery?: (progress: RecoveryProgress) => void;
  /**
   * Whether the open cluster keeps the process alive. Default true. With false, the process ends after the
   * calls that are under way when it has nothing else to do. The next start then checks the logs.
   */
  readonly ref?: boolean;
  /**
   * Whether brokers restart by themselves after a crash, or when their disk was full or out of reach. Default
   * false. Brokers that `stopBroker` or `faults` have ended stay down.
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
  readonly coordinator: Omit<CoordinatorOptions, 'directory' | 'environment'>;
  readonly config: ClusterConfigDescription;
  readonly dataDir: string | undefined;
  readonly deliveryTimeoutMs: number;
  readonly listen: ListenSettings | undefined;
  readonly http: HttpSettings | undefined;
  readonly monitoring: MonitorOptions;
  readonly isRef: boolean;
  /** What the data directory keeps of these options, for the next host. */
  readonly stored: HostSettings;
}

/** Checks `dataDir`. */
export function directoryPath(dataDir: unknown): string {
  const path = dataDir instanceof URL && dataDir.protocol === 'file:' ? fileURLToPath(dataDir) : dataDir;
  if (typeof path !== 'string' || path === '') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `dataDir must be the path of a directory, or its URL; got ${show(dataDir)}.`,
    );
  }
  if (path.includes('\0'))
    throw new TidemarkError('INVALID_ARGUMENT', 'dataDir must not contain a NUL byte.');
  return path;
}

/** @internal */
export function checkedOptions(options: ClusterOptions): CheckedOptions {
  // Internal options are accepted, but not listed in the error for an unknown option.
  requireOptions('Cluster.start options', options, [
    ...OPTIONS,
    ...('maintenance' in Object(options) ? ['maintenance'] : []),
  ]);
  const { onRecovery, ref = true, durability = 'os' } = options;
  const dataDir = options.dataDir === undefined ? undefined : directoryPath(options.dataDir);
  const { deliveryTimeoutMs = DEFAULT_DELIVERY_TIMEOUT_MS } = options;
  requireOneOf('durability', durability, ['memory', 'os', 'fsync'] as const);
  if (dataDir !== undefined && durability === 'memory') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      "durability 'memory' writes no files, so it takes no dataDir. Leave dataDir out, or choose durability 'os' or 'fsync'.",
    );
  }
  if (onRecovery !== undefined && typeof onRecovery !== 'function') {
    throw new TidemarkError('INVALID_ARGUMENT', `onRecovery must be a function; got ${show(onRecovery)}.`);
  }
  const listen = checkListen(options.listen);
  const http = checkHttp(options.http);
  if (http !== undefined && !isLoopback(http.host) && listen?.users === undefined)
    process.emitWarning(
      `The live page listens on ${http.host}, and everybody who reaches that may read records and kill brokers. Set listen.users to let only your users in.`,
    );
  const { topics, ...settings } = clusterConfig(options.config);
  const config = topicConfig(topics, topicDefaults(durability));
  return {
    coordinator: {
      ...settings,
      racks: checkRacks(options.racks),
      controllers:
        options.controllers === undefined
          ? undefined
          : requireOneOf('controllers', options.controllers, [1, 3, 5] as const),
      brokers:
        options.brokers === undefined
          ? undefined
          : requireInteger('brokers', options.brokers, 1, MAX_BROKERS_PER_PROCESS),
      durability,
      config,
      onRecovery,
      restartsBrokers: requireOneOf('restartBrokers', options.restartBrokers ?? false, [true, false]),
      maintenance: options.maintenance,
    },
    config: describeClusterConfig(options.config, config),
    dataDir,
    deliveryTimeoutMs: requireInteger('deliveryTimeoutMs', deliveryTimeoutMs, 1),
    listen,
    http,
    monitoring: { logger: checkLogger(options.logger), registry: checkRegistry(options.registry) },
    isRef: requireOneOf('ref', ref, [true, false]),
    stored: {
      durability: durability === 'fsync' ? durability : undefined,
      controllers: options.controllers,
      config: options.config,
    },
  };
}
