import { TidemarkError } from '../../../errors.ts';
import type { ReadRecord } from '../../../types.ts';
import { JobOutcome, JobState } from '../../../wire/queues.ts';
import type { Producer } from '../../producer.ts';
import { read } from '../../read.ts';
import type { Serializer } from '../../serializers.ts';
import type { Session } from '../../session.ts';
import type { HeldJob } from '../held-job.ts';
import { checkJobIds, decodedValue, type JobStore } from '../listing.ts';
import type { QueueStats, StoredJob } from '../types.ts';

const LETTER_HEADERS = {
  attempts: 'tidemark-attempts',
  reason: 'tidemark-reason',
  /** The key of the job. The key of the record is the job's id. */
  key: 'tidemark-key',
  /**
   * Set if the value of the job is null. The value of the record cannot be null, because that would drop the
   * letter.
   */
  isNull: 'tidemark-null',
} as const;

/** What a dead letter says of its job. */
export interface DeadJob {
  readonly record: ReadRecord;
  readonly attempts: number;
  readonly reason: string;
}

const SEEN_MS = 10_000;

/** The error of a call that needs brokers of Tidemark. */
export function needsTidemark(what: string): TidemarkError {
  return new TidemarkError(
    'UNSUPPORTED',
    `Queues on Apache Kafka have no ${what}: its share groups cannot do that. Queues on Tidemark have.`,
  );
}

/** The dead letters of a queue whose brokers keep none: the latest record with a job's id is its letter. */
export class LetterTopic implements JobStore {
  readonly name: string;
  readonly #session: Session;
  readonly #producer: Producer;
  readonly #queue: string;
  readonly #ready: () => Promise<void>;

  /** `ready` resolves when the topics exist. */
  constructor(session: Session, producer: Producer, queue: string, ready: () => Promise<void>) {
    this.name = lettersOf(queue);
    this.#session = session;
    this.#producer = producer;
    this.#queue = queue;
    this.#ready = ready;
  }

  async add({ id, record, attempt }: HeldJob, reason: string): Promise<void> {
    await this.#producer.send(this.name, letterOf(id, { record, attempts: attempt, reason }));
  }

  async stats(): Promise<QueueStats> {
    throw needsTidemark('statistics');
  }

  async peek<V>(state: number, max: number, serializer: Serializer<V>): Promise<StoredJob<V>[]> {
    if (state !== JobState.DEAD) throw needsTidemark('list of the jobs that are not dead');
    return [...(await this.#letters())].slice(0, max).map(([id, letter]) => {
      const { record, attempts, reason } = deadJobOf(letter);
      const { key, value, timestamp } = record;
      return {
        ...{ id, key: key?.toString() ?? null, value: decodedValue(value, serializer) as V },
        ...{ timestamp, attempts, reason, priority: 0 },
      };
    });
  }

  async find(): Promise<never> {
    throw needsTidemark('look-up of single jobs');
  }

  async settleSome(
    states: readonly number[],
    outcome: number,
    ids: readonly string[] | 'all',
  ): Promise<number> {
    checkJobIds(ids);
    if (states.some((state) => state !== JobState.DEAD))
      throw needsTidemark('way to delete jobs that are not dead');
    const letters = await this.#letters();
    const chosen = ids === 'all' ? [...letters.keys()] : [...new Set(ids)].filter((id) => letters.has(id));
    if (chosen.length === 0) return 0;
    const drops = chosen.map((key) => ({ key, value: null }));
    if (outcome !== JobOutcome.RETRY) {
      await this.#producer.sendBatch(this.name, drops);
      return chosen.length;
    }
    // The letters are dropped if, and only if, the jobs are sent.
    const [, dropped] = await this.#producer.transaction((tx) =>
      Promise.all([
        tx.sendBatch(
          this.#queue,
          chosen.map((id) => {
            const { key, value, headers } = deadJobOf(letters.get(id) as ReadRecord).record;
            return { key, value, headers };
          }),
        ),
        tx.sendBatch(this.name, drops),
      ]),
    );
    // Kafka's brokers show the end of a transaction a moment after they have answered.
    const { offset } = dropped[dropped.length - 1];
    await read(this.#session, this.name, { partition: 0, offset, waitMs: SEEN_MS });
    return chosen.length;
  }

  /** Maps the ids of jobs to their letters, the oldest first. */
  async #letters(): Promise<ReadonlyMap<string, ReadRecord>> {
    await this.#ready();
    const letters = new Map<string, ReadRecord>();
    let from: { timestamp: number } | { offset: number } = { timestamp: 0 };
    for (;;) {
      const { records, nextOffset, hwm } = await read(this.#session, this.name, { partition: 0, ...from });
      for (const record of records) {
        const id = String(record.key);
        letters.delete(id);
        if (record.value !== null) letters.set(id, record);
      }
      const isStuck = 'offset' in from && from.offset === nextOffset;
      if (nextOffset >= hwm || isStuck) return letters;
      from = { offset: nextOffset };
    }
  }
}

/** The topic with the dead letters of a queue. */
function lettersOf(queue: string): string {
  return `${queue}.dead`;
}

/** The record that keeps a job as a dead letter. */
function letterOf(id: string, { record, attempts, reason }: DeadJob) {
  const { key, value, timestamp } = record;
  const headers: [string, Uint8Array | string | null][] = ownHeaders(record);
  headers.push([LETTER_HEADERS.attempts, `${attempts}`], [LETTER_HEADERS.reason, reason]);
  if (key !== null) headers.push([LETTER_HEADERS.key, key]);
  if (value === null) headers.push([LETTER_HEADERS.isNull, '']);
  return { key: id, value: value ?? '', headers, timestamp };
}

function deadJobOf(letter: ReadRecord): DeadJob {
  const headerOf = (name: string): Buffer | null | undefined =>
    letter.headers.find(([each]) => each === name)?.[1];
  return {
    record: {
      ...letter,
      key: headerOf(LETTER_HEADERS.key) ?? null,
      value: headerOf(LETTER_HEADERS.isNull) === undefined ? letter.value : null,
      headers: ownHeaders(letter),
    },
    attempts: Number(headerOf(LETTER_HEADERS.attempts) ?? 0),
    reason: headerOf(LETTER_HEADERS.reason)?.toString() ?? '',
  };
}

/** The headers that the application has set. */
function ownHeaders({ headers }: ReadRecord): [string, Buffer | null][] {
  return headers.filter(([name]) => !name.startsWith('tidemark-')).map(([name, value]) => [name, value]);
}
