import { parseAddress } from '../address.ts';
import type { Client } from '../client/client.ts';
import { clientOf, openSession } from '../client/tcp/open.ts';
import type { SecurityOptions } from '../client/tcp/security.ts';
import type { TcpSession } from '../client/tcp/tcp-session.ts';
import { Cluster } from '../cluster/cluster.ts';
import { type ClusterOptions, directoryPath } from '../cluster/cluster-options.ts';
import { readSettings } from '../data-directory/host-settings.ts';
import { holdsCluster } from '../data-directory/place.ts';
import { show, TidemarkError } from '../errors.ts';
import { newUuid } from '../platform/random.ts';
import type { ReadResult } from '../types.ts';
import { listJobs } from '../wire/queues.ts';

/**
 * Where records come from, or go to: the addresses of a running cluster, or a data directory that no cluster
 * uses.
 */
export type MirrorPlace =
  | string
  | ({ readonly brokers: readonly string[] } & SecurityOptions)
  | { readonly dataDir: string | URL };

/**
 * One side of a mirror.
 * @internal
 */
export interface MirrorEnd {
  readonly name: string;
  readonly side: 'source' | 'target';
  readonly session: TcpSession;
  readonly client: Client;
  /** Whether this is a cluster of Tidemark. Otherwise it is one of Apache Kafka, or like it. */
  readonly isTidemark: boolean;
  close(): Promise<void>;
}

/** Texts that look like a host, without a port or with one. */
const HOST = /^(localhost|[\w-]+(\.[\w-]+)+)$/;
const PORT = /^[^/\\]+:\d+$/;
const DELIVERY_TIMEOUT_MS = 120_000;
const USER = 'mirror';
const NEW_BROKERS = 3;

/**
 * Adds to an error on which side of the mirror it has happened: the other one may have another user, and
 * other rights.
 * @internal
 */
export async function within<T>({ side }: Pick<MirrorEnd, 'side'>, work: Promise<T>): Promise<T> {
  try {
    return await work;
  } catch (error) {
    if (!(error instanceof TidemarkError) || /\bthe (source|target)\b/i.test(error.message)) throw error;
    throw new TidemarkError(error.code, `In the ${side}: ${error.message}`, { cause: error });
  }
}

/**
 * Opens one side of a mirror. A source has to exist. A directory for the target is created, unless this
 * `isTrial`.
 * @internal
 */
export async function openEnd(place: MirrorPlace, side: 'from' | 'to', isTrial = false): Promise<MirrorEnd> {
  const given = typeof place === 'string' ? placeOf(place) : place;
  if (given !== null && typeof given === 'object' && 'brokers' in given) return connectTo(given, side);
  if (given !== null && typeof given === 'object' && 'dataDir' in given)
    return openDirectory(given.dataDir, side, isTrial);
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `${side} must be the address of a broker, such as '127.0.0.1:9092', or a data directory, such as './data'; got ${show(place)}.`,
  );
}

/**
 * Reads from the first record on. `hwm` is where the committed records end.
 * @internal
 */
export function firstRecord(
  { client }: MirrorEnd,
  topic: string,
  partition: number,
  maxBytes = 1,
): Promise<ReadResult> {
  return client.read(topic, { partition, timestamp: 0, maxBytes });
}

/**
 * Whether a partition has records, or has had some that were deleted.
 * @internal
 */
export async function hasHadRecords(end: MirrorEnd, topic: string, partition: number): Promise<boolean> {
  if ((await firstRecord(end, topic, partition)).records.length > 0) return true;
  try {
    await end.client.read(topic, { partition, offset: 0, maxBytes: 1 });
    return false;
  } catch (error) {
    if ((error as TidemarkError).code === 'OFFSET_OUT_OF_RANGE') return true;
    throw error;
  }
}

/** Reads a place from a text. An address has a port: `data` is a directory, and `data:9092` a broker. */
export function placeOf(text: string): Exclude<MirrorPlace, string> {
  const parts = text.split(/\s*,\s*/);
  if (parts.every((part) => parseAddress(part)?.port !== undefined)) return { brokers: parts };
  // Otherwise a copy would go to a new directory with the name of a host.
  if (
    (parts.some((part) => PORT.test(part)) || parts.every((part) => HOST.test(part))) &&
    !holdsCluster(text)
  )
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `'${text}' may be a directory or a host. Give a broker's port too, such as 127.0.0.1:9092, and write ./ before a directory.`,
    );
  return { dataDir: text };
}

async function connectTo(
  { brokers, ...security }: { readonly brokers: readonly string[] } & SecurityOptions,
  from: 'from' | 'to',
): Promise<MirrorEnd> {
  const name = brokers.join(',');
  const side = from === 'from' ? 'source' : 'target';
  const session = await openSession(brokers, DELIVERY_TIMEOUT_MS, undefined, security).catch((error) => {
    if (!(error instanceof TidemarkError)) throw error;
    throw new TidemarkError(error.code, `The ${side} cannot be used. ${error.message}`, { cause: error });
  });
  const client = clientOf(session);
  const isTidemark = await servesQueues(session);
  return { name, side, session, client, isTidemark, close: () => client.close() };
}

/** Whether the cluster serves queues. Only Tidemark does. */
async function servesQueues(session: TcpSession): Promise<boolean> {
  try {
    await session.cluster.request(listJobs, { partitions: [] }, { timeoutMs: DELIVERY_TIMEOUT_MS });
    return true;
  } catch (error) {
    if (error instanceof TidemarkError && error.code === 'UNSUPPORTED') return false;
    await session.close('client');
    throw error;
  }
}

/**
 * Starts a cluster with this directory. Both sides of a mirror speak Kafka's protocol, so nothing else has to
 * know.
 */
async function openDirectory(
  dataDir: string | URL,
  side: 'from' | 'to',
  isTrial: boolean,
): Promise<MirrorEnd> {
  const path = directoryPath(dataDir);
  const isNew = !holdsCluster(path);
  if (isNew && side === 'from')
    throw new TidemarkError(
      'DATA_DIRECTORY_INVALID',
      `There is no cluster in ${path}. Give the directory that a cluster has as its dataDir, or the address of a running one.`,
    );
  // The password keeps everybody else out meanwhile.
  const password = newUuid();
  // With the defaults instead, retention could delete records that the application keeps.
  const stored = (isNew ? {} : readSettings(path)) as ClusterOptions;
  const cluster = await Cluster.start({
    ...stored,
    isPassing: true,
    ...(isNew && isTrial ? { durability: 'memory' } : { dataDir: path }),
    listen: { port: 0, users: { [USER]: password } },
    config: { ...stored.config, 'super.users': `User:${USER}` },
    ...(isNew && { brokers: NEW_BROKERS }),
  }).catch((error) => {
    if (!(error instanceof TidemarkError) || error.code !== 'DATA_DIRECTORY_LOCKED') throw error;
    const sentence = `The data directory ${path} is in use, and a mirror needs it alone. End the processes that use it. If its host listens, you can also give the addresses of its brokers instead of the directory.`;
    throw new TidemarkError(error.code, sentence, { cause: error });
  });
  try {
    const sasl = { username: USER, password };
    const end = await connectTo({ brokers: cluster.addresses, sasl }, side);
    const close = async (): Promise<void> => {
      await end.close();
      await cluster.close();
    };
    return { ...end, name: path, close };
  } catch (error) {
    await cluster.close();
    throw error;
  }
}
