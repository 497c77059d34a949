import type { BaseProducer } from '../../engine/client/producer.ts';
import { json } from '../../engine/client/serializers.ts';
import type { Session } from '../../engine/client/session.ts';
import type { TopicConfigInput } from '../../engine/common/config.ts';
import { messageOfThrown, TidemarkError } from '../../engine/common/errors.ts';
import { sinceEpochMs } from '../../engine/common/wall-time.ts';
import { systemClock, wallClock } from '../../engine/platform/clock.ts';
import { newUuid } from '../../engine/platform/random.ts';
import type { TopicConfigDescription } from '../../engine/shared/admin-requests.ts';
import { Consumer } from '../../groups/client/consumer.ts';

/** This header says that the job's sender waits for its result, under the id in the header. */
export const REPLY_HEADER = 'tidemark-reply-to';
/** Replies are deleted after an hour, even if they were never read. */
const TOPIC_CONFIG = { 'retention.ms': 3_600_000, 'segment.bytes': 4 << 20 };
/**
 * The consumer begins this far back, because clocks of machines differ, and a reply may overtake the
 * consumer.
 */
const BACK_MS = 10_000;

type Reply = { readonly result?: unknown } | { readonly error: string };

interface Waiting {
  resolve(result: unknown): void;
  reject(error: TidemarkError): void;
}

/** What a queue needs of the Admin. */
export interface TopicAdmin {
  createTopic(name: string, options: { readonly config: TopicConfigInput }): Promise<void>;
  describeTopicConfig(name: string): Promise<TopicConfigDescription>;
  alterTopicConfig(name: string, options: { readonly set: TopicConfigInput }): Promise<void>;
}

export interface RepliesHost {
  readonly session: Session;
  readonly admin: TopicAdmin;
  readonly producer: BaseProducer;
  readonly queue: string;
}

/**
 * Takes the results of jobs from workers to the senders, through a topic beside the queue. Every client that
 * waits for a result reads the whole topic.
 */
export class Replies {
  readonly #host: RepliesHost;
  readonly #topic: string;
  readonly #waiting = new Map<string, Waiting>();
  #consumer: Promise<Consumer<Reply>> | undefined;

  constructor(host: RepliesHost) {
    this.#host = host;
    this.#topic = `${host.queue}.replies`;
  }

  /** Sends a job with `send`, which gets the id for its header. Resolves to the result of its handler. */
  async request(send: (id: string) => Promise<unknown>, timeoutMs: number): Promise<unknown> {
    this.#consumer ??= this.#listen().catch((error) => {
      this.#consumer = undefined;
      throw error;
    });
    await this.#consumer;
    const id = newUuid();
    let cancel: () => void = () => undefined;
    const reply = new Promise((resolve, reject) => {
      this.#waiting.set(id, { resolve, reject });
      const message = `No worker of the queue '${this.#host.queue}' has replied within ${timeoutMs} ms. The job may still be done.`;
      const late = (): void => reject(new TidemarkError('REQUEST_TIMED_OUT', message));
      cancel = systemClock.scheduleKeepAlive(timeoutMs, late);
    });
    try {
      await Promise.race([send(id), reply]);
      return await reply;
    } finally {
      cancel();
      this.#waiting.delete(id);
    }
  }

  async reply(id: string, reply: Reply): Promise<void> {
    await this.#host.producer.send(this.#topic, { key: id, value: encode(reply) });
  }

  async close(): Promise<void> {
    const error = new TidemarkError(
      'CLOSED',
      `The queue '${this.#host.queue}' was closed before the job was done.`,
    );
    for (const { reject } of this.#waiting.values()) reject(error);
    await (await this.#consumer?.catch(() => undefined))?.close();
  }

  async #listen(): Promise<Consumer<Reply>> {
    const { session, admin } = this.#host;
    await admin.createTopic(this.#topic, { config: TOPIC_CONFIG }).catch((error) => {
      if (error.code !== 'TOPIC_ALREADY_EXISTS') throw error;
    });
    const options = { topics: this.#topic, from: new Date(sinceEpochMs(wallClock()) - BACK_MS), value: json };
    const consumer = new Consumer<Reply>(session, options, () => undefined);
    void consumer.run(({ key, value }) => this.#onReply(String(key), value)).catch(() => undefined);
    return consumer;
  }

  #onReply(id: string, reply: Reply): void {
    const waiting = this.#waiting.get(id);
    if ('error' in reply) waiting?.reject(new TidemarkError('HANDLER_FAILED', reply.error));
    else waiting?.resolve(reply.result);
  }
}

function encode(reply: Reply): string {
  try {
    return JSON.stringify(reply);
  } catch (error) {
    return JSON.stringify({
      error: `The result of the job cannot be sent as JSON: ${messageOfThrown(error)}`,
    });
  }
}
