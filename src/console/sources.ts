// Where a console gets its queues: from the application, or from the topics of a cluster.

import type { Serializer } from '../engine/client/serializers.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import { systemClock } from '../engine/platform/clock.ts';
import { withTimeout } from '../engine/platform/timers.ts';
import type { Queue } from '../queue/client/queue.ts';
import type { QueueSource } from './queue-api.ts';
import type { ConsoleClient } from './served-cluster.ts';

/** A client retries for much longer than the page waits. */
const LIST_TIMEOUT_MS = 5_000;

/** The application may use any serializer, so what is not JSON stays bytes. */
const ANY_VALUE: Serializer<unknown> = {
  encode: (value) => JSON.stringify(value),
  decode: (bytes) => {
    try {
      return bytes && JSON.parse(bytes.toString());
    } catch {
      return bytes;
    }
  },
};

export function givenQueues(queues: readonly Queue[]): QueueSource {
  const byName = new Map(queues.map((queue) => [queue.name, queue]));
  return { list: async () => byName, close: async () => undefined };
}

/** Any call creates a queue that is missing, so each one looks for its topic first. */
export function queuesOf(client: ConsoleClient): QueueSource {
  /** Undefined for a topic that is not a queue. */
  const topics = new Map<string, Promise<Queue | undefined>>();
  const open = async (name: string): Promise<Queue | undefined> => {
    const config = await client.admin.describeTopicConfig(name).catch(() => void topics.delete(name));
    // The page reports what goes wrong, so the application's log need not.
    return config?.['cleanup.policy'].value === 'queue'
      ? client.queue(name, { value: ANY_VALUE }).on('warning', () => undefined)
      : undefined;
  };
  const drop = async (name: string): Promise<void> => {
    const queue = topics.get(name);
    topics.delete(name);
    await queue?.then((opened) => opened?.close()).catch(() => undefined);
  };
  const list = async (): Promise<ReadonlyMap<string, Queue>> => {
    const names = new Set(await client.admin.listTopics());
    for (const name of topics.keys()) if (!names.has(name)) void drop(name);
    for (const name of names) if (!topics.has(name)) topics.set(name, open(name));
    const queues = (await Promise.all(topics.values())).filter((queue) => queue !== undefined);
    return new Map(
      queues.sort((one, other) => (one.name < other.name ? -1 : 1)).map((queue) => [queue.name, queue]),
    );
  };
  const timedOut = () => new TidemarkError('REQUEST_TIMED_OUT', 'The cluster is not responding.');
  return {
    list: () => withTimeout(systemClock, list(), LIST_TIMEOUT_MS, timedOut),
    close: async () => void (await Promise.all([...topics.keys()].map(drop))),
  };
}
