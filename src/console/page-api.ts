import { requireOneOf, TidemarkError } from '../engine/common/errors.ts';
import { sinceEpochMs } from '../engine/common/wall-time.ts';
import { wallClock } from '../engine/platform/clock.ts';
import { newUuid } from '../engine/platform/random.ts';
import { History } from './history.ts';
import type { BrokerAction, PageJobs, PageState } from './page-data.ts';
import { pageRecords } from './page-records.ts';
import { presentState } from './page-state.ts';
import type { ServedCluster } from './served-cluster.ts';

const RECORDS_DEFAULT = 50;
const MAX_RECORDS = 500;

type Handler = (query: URLSearchParams) => Promise<object>;

/** Handles the web console's requests, by method and path. All arguments are in the query. */
export class PageApi {
  readonly handlers: Readonly<Record<string, Handler>> = {
    'GET /api/state': (query) => this.#state(query),
    'GET /api/records': (query) => this.#records(query),
    'GET /api/jobs': (query) => this.#jobs(query),
    'POST /api/jobs': (query) => this.#changeJobs(query),
    'POST /api/broker': (query) => this.#changeBroker(query),
  };
  readonly #cluster: ServedCluster;
  readonly #history: History;
  readonly #page: string;
  readonly #run = newUuid();

  /** `page` tells versions of the page apart. */
  constructor(cluster: ServedCluster, page: string) {
    this.#cluster = cluster;
    this.#page = page;
    this.#history = new History(cluster);
  }

  close(): void {
    this.#history.close();
  }

  async #state(query: URLSearchParams): Promise<PageState> {
    const traffic = await this.#history.sample();
    const after = query.get('run') === this.#run ? (numberOf(query, 'after') ?? 0) : 0;
    return {
      run: this.#run,
      page: this.#page,
      nowMs: sinceEpochMs(wallClock()),
      ...presentState(this.#cluster, traffic, query.get('topic')),
      ...this.#history.since(after),
    };
  }

  async #records(query: URLSearchParams): Promise<object> {
    return pageRecords(this.#cluster, {
      topic: textOf(query, 'topic'),
      partition: numberOf(query, 'partition'),
      offset: numberOf(query, 'offset'),
      timestamp: numberOf(query, 'timestamp'),
      count: Math.min(numberOf(query, 'count') ?? RECORDS_DEFAULT, MAX_RECORDS),
    });
  }

  async #jobs(query: URLSearchParams): Promise<PageJobs> {
    const jobs = await this.#withQueue(query, (queue) =>
      queue.list({ state: 'failed', limit: MAX_RECORDS, order: 'newest' }),
    );
    return {
      jobs: jobs.map(({ id, key = null, value, attempts, errors, times }) => ({
        id,
        key,
        value: JSON.stringify(value) ?? 'undefined',
        attempts,
        reason: errors.map(({ name, message }) => `${name}: ${message}`).at(-1) ?? '',
        timestamp: times.sent,
      })),
    };
  }

  async #changeJobs(query: URLSearchParams): Promise<object> {
    const method =
      requireOneOf('action', query.get('action'), ['retry', 'drop']) === 'retry' ? 'retry' : 'remove';
    const changed = await this.#withQueue(query, async (queue) => {
      if (!query.has('id')) return queue[method]({ state: 'failed' });
      let count = 0;
      for (const id of query.getAll('id'))
        if ((await queue.get(id))?.state === 'failed' && (await queue[method](id))) count++;
      return count;
    });
    return { changed };
  }

  async #changeBroker(query: URLSearchParams): Promise<object> {
    const id = numberOf(query, 'id');
    if (id === undefined || !this.#cluster.status().brokers.some((broker) => broker.id === id))
      throw new TidemarkError('INVALID_ARGUMENT', `There is no broker ${id}.`);
    const { faults } = this.#cluster;
    const acts: Readonly<Record<BrokerAction, () => Promise<void>>> = {
      kill: () => faults.kill(id),
      stop: () => this.#cluster.stopBroker(id),
      start: () => this.#cluster.startBroker(id),
      pause: () => faults.pause(id),
      resume: () => faults.resume(id),
      isolate: () => faults.isolate([id]),
      heal: () => faults.heal(),
    };
    const action = requireOneOf('action', query.get('action'), Object.keys(acts)) as BrokerAction;
    this.#history.note({ what: 'action', broker: id, action });
    await acts[action]();
    return {};
  }

  /** Runs `use` with a queue that exists. Opening a queue would create it. */
  async #withQueue<T>(
    query: URLSearchParams,
    use: (queue: ReturnType<ServedCluster['queue']>) => Promise<T>,
  ): Promise<T> {
    const name = textOf(query, 'queue');
    if (!this.#cluster.status().topics.some((topic) => topic.name === name))
      throw new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', `There is no queue '${name}'.`);
    const queue = this.#cluster.queue(name);
    try {
      return await use(queue);
    } finally {
      await queue.close();
    }
  }
}

function textOf(query: URLSearchParams, name: string): string {
  const text = query.get(name);
  if (text !== null) return text;
  throw new TidemarkError('INVALID_ARGUMENT', `The request lacks ${name}=.`);
}

function numberOf(query: URLSearchParams, name: string): number | undefined {
  const text = query.get(name);
  if (text === null) return undefined;
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new TidemarkError('INVALID_ARGUMENT', `${name}= must be a whole number.`);
}
