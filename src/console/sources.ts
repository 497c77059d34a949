// Where a console gets its queues: from the application, or from the topics of a cluster.

import type { Client } from '../cluster/client/client.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { Serializer } from '../engine/client/serializers.ts';
import { reportUnhandled, TidemarkError } from '../engine/common/errors.ts';
import { nowMs, systemClock } from '../engine/platform/clock.ts';
import { withTimeout } from '../engine/platform/timers.ts';
import type { Queue } from '../queue/client/queue.ts';
import { decodeAny } from './handlers.ts';
import type { QueueSource } from './queue-api.ts';
import type { ConsoleQueue, Redactor } from './redaction.ts';

/**
 * The timeout for listing the queues. Without it, a call would wait for the client's retries, long after the page has
 * given up.
 */
const LIST_TIMEOUT_MS = 5_000;
/**
 * The minimum time to cache whether a topic is a queue. The time grows with the number of topics, because refreshing
 * the cache takes one request for each topic.
 */
const KIND_CACHE_MS = 30_000;
const KIND_CACHE_MS_PER_TOPIC = 50;

const ANY_VALUE: Serializer<unknown> = { encode: (value) => JSON.stringify(value), decode: decodeAny };

export function givenQueues(queues: readonly Queue[], redactor: Redactor): QueueSource {
  const byName = new Map(queues.map((queue) => [queue.name, redactor.queue(queue)]));
  return { list: async () => byName, close: async () => undefined };
}

export function queuesOf(client: Cluster | Client, redactor: Redactor): QueueSource {
  const kinds = new Map<string, { readonly isQueue: Promise<boolean>; readonly untilMs: number }>();
  const queues = new Map<string, { readonly queue: Queue; readonly redacted: ConsoleQueue }>();
  const isQueue = (name: string, topics: number): Promise<boolean> => {
    let kind = kinds.get(name);
    if (kind === undefined || kind.untilMs <= nowMs()) {
      const described = client.admin.describeTopicConfig(name).then(
        (config) => config['cleanup.policy'].value === 'queue',
        // If the request fails, drop the cache entry so that the next call retries. Until then, the topic counts as a
        // queue if it is already open as one.
        () => kinds.delete(name) && queues.has(name),
      );
      kind = { isQueue: described, untilMs: nowMs() + KIND_CACHE_MS + topics * KIND_CACHE_MS_PER_TOPIC };
      kinds.set(name, kind);
    }
    return kind.isQueue;
  };
  const closeAllBut = (names: readonly string[]): Promise<unknown> => {
    const kept = new Set(names);
    const dropped = [...queues].filter(([name]) => !kept.has(name));
    for (const [name] of dropped) queues.delete(name);
    return Promise.allSettled(dropped.map(([, { queue }]) => queue.close()));
  };
  const open = (name: string) => {
    // Keep the queue's warnings out of the application's log, because the page already shows its errors.
    const queue = client.queue(name, { value: ANY_VALUE }).on('warning', () => undefined);
    const opened = { queue, redacted: redactor.queue(queue) };
    queues.set(name, opened);
    return opened;
  };
  const list = async (): Promise<ReadonlyMap<string, ConsoleQueue>> => {
    const topics = new Set(await client.admin.listTopics());
    for (const name of kinds.keys()) if (!topics.has(name)) kinds.delete(name);
    const found = await Promise.all(Array.from(topics, (name) => isQueue(name, topics.size)));
    const names = [...topics].filter((_, index) => found[index]).sort();
    closeAllBut(names).catch(reportUnhandled);
    return new Map(names.map((name) => [name, (queues.get(name) ?? open(name)).redacted]));
  };
  const timedOut = () => new TidemarkError('REQUEST_TIMED_OUT', 'The cluster is not responding.');
  return {
    list: () => withTimeout(systemClock, list(), LIST_TIMEOUT_MS, timedOut),
    close: async () => void (await closeAllBut([])),
  };
}
