import { checkRack } from '../engine/client/argument-checks.ts';
import { argumentError, isPlainObject, requireInteger, requireOptions } from '../engine/common/errors.ts';
import { DEFAULT_DELIVERY_TIMEOUT_MS } from '../engine/common/limits.ts';
import type { ClusterHandle } from '../engine/shared/attach-channel.ts';
import type { SecurityOptions } from '../kafka/client/security.ts';
import type { Client } from './client/client.ts';
import { clientOf, openSession } from './client/open.ts';
import { attach, type ThreadClient } from './client/thread-client.ts';
import {
  checkDirectoryOptions,
  DirectoryClient,
  type DirectoryOptions,
} from './processes/directory-client.ts';

export interface ConnectOptions {
  /** Reads prefer a replica in this rack, unless a read or a consumer specifies its own rack. */
  readonly rack?: string;
}

export interface ConnectToBrokersOptions extends ConnectOptions, SecurityOptions {
  /** Bootstrap addresses, such as '127.0.0.1:9092'. One is enough, but with several you can connect if one is down. */
  readonly brokers: readonly string[];
  /** How long sends and reads are retried before they fail. Default: 120,000. */
  readonly deliveryTimeoutMs?: number;
}

export interface ConnectToDirectoryOptions extends ConnectOptions, DirectoryOptions {}

const DIRECTORY_OPTIONS = ['dataDir', 'host', 'durability', 'hostTimeoutMs', 'deliveryTimeoutMs', 'rack'];
const BROKERS_OPTIONS = ['brokers', 'deliveryTimeoutMs', 'rack', 'tls', 'sasl'];

/** Connects to the process that hosts a data directory. With `host`, this process may become the host. */
export function connect(options: ConnectToDirectoryOptions): Promise<DirectoryClient>;
/** Connects the calling thread to a cluster that was started by another thread of this process. */
export function connect(handle: ClusterHandle, options?: ConnectOptions): Promise<ThreadClient>;
/** Connects to a Tidemark or Apache Kafka cluster over TCP. */
export function connect(options: ConnectToBrokersOptions): Promise<Client>;
export async function connect(
  target: ClusterHandle | ConnectToBrokersOptions | ConnectToDirectoryOptions,
  options: ConnectOptions = {},
): Promise<Client> {
  if (target !== null && typeof target === 'object' && 'dataDir' in target) return connectToDirectory(target);
  if (target !== null && typeof target === 'object' && 'brokers' in target) return connectToBrokers(target);
  // Suggests the correct name for a misspelled option.
  if (isPlainObject(target) && !('kind' in target))
    requireOptions('connect options', target, [...new Set([...DIRECTORY_OPTIONS, ...BROKERS_OPTIONS])]);
  if (target === null || typeof target !== 'object' || target.kind !== 'tidemark-cluster')
    throw argumentError(
      "connect takes a directory, such as { dataDir: './data' }, the handle of a cluster (cluster.handle), or addresses, such as { brokers: ['127.0.0.1:9092'] }",
      target,
    );
  requireOptions('connect options', options, ['rack']);
  return attach(target, rackOf(options));
}

function connectToDirectory(options: ConnectToDirectoryOptions): Promise<DirectoryClient> {
  const inHost = (example: string): string => `Set it inside host, such as host: { ${example} }.`;
  requireOptions('connect options', options, DIRECTORY_OPTIONS, {
    brokers: `Addresses are not needed with dataDir. The number of brokers goes into host: { brokers: 3 }.`,
    config: inHost("config: { 'retention.ms': -1 }"),
    listen: inHost('listen: true'),
    http: inHost('http: true'),
    logger: inHost('logger'),
  });
  return DirectoryClient.open(checkDirectoryOptions(options, rackOf(options)));
}

/** Hints for users who pass an option of kafkajs to connect(). */
const KAFKAJS_OPTION_HINTS = {
  ssl: 'Use tls.',
  clientId: 'It is an option of consumer().',
  connectionTimeout: 'Use deliveryTimeoutMs.',
  requestTimeout: 'Use deliveryTimeoutMs.',
  retry: 'Use deliveryTimeoutMs.',
};

async function connectToBrokers(options: ConnectToBrokersOptions): Promise<Client> {
  requireOptions('connect options', options, BROKERS_OPTIONS, KAFKAJS_OPTION_HINTS);
  const { brokers, deliveryTimeoutMs = DEFAULT_DELIVERY_TIMEOUT_MS } = options;
  requireInteger('deliveryTimeoutMs', deliveryTimeoutMs, 1);
  const rack = rackOf(options);
  return clientOf(await openSession(brokers, deliveryTimeoutMs, rack, options));
}

function rackOf({ rack }: ConnectOptions): string | undefined {
  return rack === undefined ? undefined : checkRack('rack', rack);
}
