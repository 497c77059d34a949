import { isDeepStrictEqual } from 'node:util';
import type { HttpOptions } from '../console/http-options.ts';
import { requireTopicName } from '../engine/client/common-errors.ts';
import { requireOptions, show, TidemarkError } from '../engine/common/errors.ts';
import type { Durability } from '../engine/common/types.ts';
import type { ListenOptions } from '../kafka/main/listen-options.ts';
import type { Queue } from '../queue/client/queue.ts';
import { QUEUE_OPTIONS, QUEUE_OPTIONS_ELSEWHERE } from '../queue/client/queue-options.ts';
import type { QueueOptions } from '../queue/client/types.ts';
import { Cluster } from './cluster.ts';
import { checkDirectoryOptions, DirectoryClient } from './processes/directory-client.ts';

export interface OpenQueueOptions<V = unknown> extends QueueOptions<V> {
  /** The directory that holds the jobs. Any number of queues, and of processes on one machine, can share it. */
  readonly dataDir?: string | URL;
  /**
   * What an acknowledgement means. Default: what it meant with the last host of the directory, or 'os'. With
   * 'memory', jobs are lost when the last queue closes, and no dataDir is needed.
   */
  readonly durability?: Durability;
  /**
   * Whether this process runs the broker if no other one does, and takes over when the host has gone. Default true.
   * Set it to false in short scripts, and in processes that may be frozen.
   */
  readonly host?: boolean;
  /**
   * How long opening waits for a host that is missing or does not answer, and closing for one that is missing.
   * Default 10,000.
   */
  readonly hostTimeoutMs?: number;
  /** Lets Kafka clients use the queue, while this process is the host. `true`: on port 9092. */
  readonly listen?: boolean | ListenOptions;
  /**
   * Shows the queues of the directory, and their failed jobs, in the browser, while this process is the host.
   * `true`: on port 8080 of this machine.
   */
  readonly http?: boolean | HttpOptions;
}

/** The options that concern the directory. Queues of one thread share them. */
const SHARED = ['durability', 'host', 'listen', 'http'] as const;
type SharedOptions = Pick<OpenQueueOptions, (typeof SHARED)[number]>;

/** The client of several queues. It closes with the last of them. */
interface SharedClient {
  readonly opened: Promise<Cluster | DirectoryClient>;
  readonly options: SharedOptions;
  /** How many queues have not finished closing. */
  queues: number;
  /** How many of them have not begun to close. */
  open: number;
}

/**
 * Maps a directory to its client. Queues without a directory share one cluster too, so that one module can
 * process the jobs of another.
 */
const clients = new Map<string, SharedClient>();
const IN_MEMORY = '';

/**
 * Opens a queue without a server: its jobs are kept in `dataDir`. The first process that opens the directory runs
 * a broker thread, the others connect to it, and one of them takes over when it has gone. The process ends when it
 * has nothing else to do, unless it processes jobs.
 */
export async function openQueue<V = unknown>(
  name: string,
  options: OpenQueueOptions<V> = {},
): Promise<Queue<V>> {
  requireTopicName(name, 'queue');
  const names = [...QUEUE_OPTIONS, 'dataDir', 'hostTimeoutMs', ...SHARED];
  requireOptions('openQueue options', options, names, QUEUE_OPTIONS_ELSEWHERE);
  const { dataDir: _, hostTimeoutMs: __, durability, host, listen, http, ...queueOptions } = options;
  const { directory, open } = placeOf(name, options);
  const shared = share(directory, { durability, host, listen, http }, open);
  const release = async (): Promise<void> => {
    if (--shared.queues > 0) return;
    if (clients.get(directory) === shared) clients.delete(directory);
    await (await shared.opened).close();
  };
  let queue: Queue<V>;
  try {
    const client = await shared.opened;
    queue = client.queue<V>(name, queueOptions);
    queue.onClose((closeOptions) => {
      if (--shared.open > 0 || !(client instanceof DirectoryClient)) return;
      // This client may give up waiting for a host, so later queues get another one.
      clients.delete(directory);
      client.beginClose(closeOptions);
    }, release);
  } catch (error) {
    shared.open--;
    await release().catch(() => undefined);
    throw error;
  }
  try {
    await queue.ready();
    return queue;
  } catch (error) {
    await queue.close({ timeoutMs: 0 }).catch(() => undefined);
    throw error;
  }
}

function placeOf(
  name: string,
  {
    dataDir,
    durability,
    host = true,
    hostTimeoutMs,
    listen = false,
    http = false,
  }: Omit<OpenQueueOptions, keyof QueueOptions>,
): { readonly directory: string; open(): SharedClient['opened'] } {
  if (typeof host !== 'boolean') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `host must be true or false; got ${show(host)}. For options of the cluster, use (await connect({ dataDir, host: { brokers: 3 } })).queue('${name}').`,
    );
  }
  if (!host && (durability === 'memory' || listen !== false || http !== false)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      "With host: false this process runs no broker, so it cannot have listen, http or durability 'memory'. Give them to the processes that host.",
    );
  }
  if (dataDir !== undefined) {
    const options = {
      dataDir,
      durability: durability as 'os',
      hostTimeoutMs,
      host: host && { listen, http },
    };
    const settings = checkDirectoryOptions(options);
    return { directory: settings.path, open: () => DirectoryClient.open(settings) };
  }
  if (durability !== 'memory') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `openQueue needs a directory for the jobs, such as openQueue('${name}', { dataDir: './data' }). Only with durability: 'memory' they may be lost.`,
    );
  }
  const open = (): Promise<Cluster> =>
    Cluster.start({ durability, listen, http, ref: false, restartBrokers: true });
  return { directory: IN_MEMORY, open };
}

const DEFAULTS: SharedOptions = { durability: 'os', host: true };

function share(directory: string, options: SharedOptions, open: () => SharedClient['opened']): SharedClient {
  const shared = clients.get(directory) ?? { opened: open(), options, queues: 0, open: 0 };
  for (const name of SHARED) {
    const asked = options[name];
    const isAny = asked === undefined || (asked === false && name !== 'host');
    if (isAny || isDeepStrictEqual(shared.options[name] ?? DEFAULTS[name], asked)) continue;
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `A queue in ${directory || 'memory'} is open already, with another option ${name} or without it. Give all of them the same.`,
    );
  }
  clients.set(directory, shared);
  shared.queues++;
  shared.open++;
  return shared;
}
