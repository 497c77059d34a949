// A job that fails for good becomes a letter to the queue's `deadLetter` queue:
//
//    the job fails, and ---> the letter is synced ---> the other queue adds a job, ---> the letter is deleted
//    its letter is stored    and sent                  syncs, and responds
//
// A letter is stored atomically with the failure, and is a copy, so it does not depend on what becomes of its job.
// Letters are numbered and delivered in that order, so their receiver only has to remember the highest number.

import {
  DEAD_LETTERS_STUCK_MS,
  MAX_DEAD_LETTER_BYTES,
  MAX_DEAD_LETTER_ERROR_BYTES,
  MAX_DEAD_LETTER_HOPS,
  MAX_QUEUE_REQUEST_BYTES,
} from '../limits.ts';
import {
  type Body,
  Decoder,
  decodeBody,
  Encoder,
  hasValue,
  NO_BODY,
  readNewJob,
  writeNewJob,
} from './codec.ts';
import { epochRangeStart } from './epoch-ranges.ts';
import { type IndexedJob, type Journal, Part } from './job.ts';
import { DEFAULT_JOB_OPTIONS, type NewJob, newJob } from './job-options.ts';
import type { QueueSettings } from './settings.ts';
import { SortedSet } from './sorted-set.ts';
import { parseObject } from './steps.ts';
import type { Task } from './task.ts';

/** The name of a letter's record is this prefix and its number. */
const LETTER = 'letter ';
/** An allowance for the fields of a letter, which also bounds the number of letters in a request. */
const LETTER_FIELD_BYTES = 128;
/** The id of a letter's job starts with this much of the name of its sender, which leaves room for two numbers. */
const MAX_SENDER_LENGTH = 230;

/** What the body of a dead letter says about the job that has failed. */
export interface StoredOrigin {
  readonly queue: string;
  readonly id: string;
  readonly errors: readonly object[];
  /** All queues in which the value has failed. It is not sent to any of them again. */
  readonly path: readonly string[];
}

/** The letters of one request. Each is written by writeNewJob(), in base64, and is empty if it is corrupt. */
export interface Letters {
  /** The time of the queue's first letter. If the queue is created again, its numbers start over in a new series. */
  readonly series: number;
  readonly letters: readonly (readonly [number: number, content: string])[];
}

interface SenderState {
  readonly series: number;
  /** The number of the last letter, and the `deadLetter` at its time. */
  readonly last: number;
  readonly to: string;
  /** The last delivery. Its letters may have arrived, so they must not go to another queue if `deadLetter` changes. */
  readonly sent?: { readonly to: string; readonly last: number } | undefined;
}

/** What DeadLetters needs of its queue. */
interface LetterJobs {
  readonly name: string;
  readonly settings: QueueSettings;
  readonly nowMs: number;
  readonly wallMs: number;
  get(id: string): IndexedJob | undefined;
  send(job: NewJob, body: Uint8Array): unknown;
  rejectCorrupt(job: IndexedJob): void;
}

export class DeadLetters {
  readonly #journal: Journal;
  readonly #jobs: LetterJobs;
  /** The numbers of the letters that are not delivered yet. Their contents stay in the journal. */
  readonly #held = new SortedSet<number>((one, other) => one - other);
  /** Every new letter gets a higher number. */
  #floor = 0;
  /**
   * Since when letters have been held without a delivery. Letters that are restored from the log have waited for an
   * unknown time, so they count as stuck until the first delivery.
   */
  #waitingSinceMs = Number.NEGATIVE_INFINITY;

  constructor(journal: Journal, jobs: LetterJobs) {
    this.#journal = journal;
    this.#jobs = jobs;
  }

  *restore(records: Iterable<readonly [string, unknown]>, epoch: number): Task {
    this.#floor = epochRangeStart(epoch);
    for (const [name] of records) {
      if (name.startsWith(LETTER)) {
        const number = Number(name.slice(LETTER.length));
        this.#held.add(number);
        this.#floor = Math.max(this.#floor, number);
      }
      yield;
    }
  }

  // The sender's side

  get size(): number {
    return this.#held.size;
  }

  get areStuck(): boolean {
    return this.size > 0 && this.#jobs.nowMs - this.#waitingSinceMs >= DEAD_LETTERS_STUCK_MS;
  }

  /** The queue that gets the next letter. If the setting was removed, that is the last one that it named. */
  get destination(): string | undefined {
    const { first } = this.#held;
    if (first === undefined) return undefined;
    const { sent, to } = this.#state ?? {};
    return sent !== undefined && first <= sent.last ? sent.to : (this.#jobs.settings.deadLetter ?? to);
  }

  /** Call this when a job has failed for good, and its last error is stored. */
  post(job: IndexedJob): void {
    const { name: queue, settings } = this.#jobs;
    const to = settings.deadLetter;
    if (to === null) return;
    const errors = this.#errorsOf(job);
    // The letter of a job whose body is corrupt has its errors, but no value.
    const body = decodeBody(this.#journal.read(job)) ?? (decodeBody(NO_BODY) as Body);
    const letter = letterOf(job, { queue, errors, earlier: body.origin }, to);
    if (letter === undefined) return;
    const number = Math.max(this.#state?.last ?? 0, this.#floor) + 1;
    const encoded = writeNewJob(new Encoder(), letter, { ...body, origin: letter.origin }).written;
    this.#journal.putBytes(LETTER + number, encoded);
    this.#update(to, { last: number, to });
    if (this.size === 0) this.#waitingSinceMs = this.#jobs.nowMs;
    this.#held.add(number);
  }

  /** Returns the next letters, or none if they are no longer meant for this queue. */
  *take(to: string): Task<Letters> {
    if (to !== this.destination) return { series: 0, letters: [] };
    const letters: [number, string][] = [];
    const { sent } = this.#state ?? {};
    const end = to === (this.#jobs.settings.deadLetter ?? this.#state?.to) ? undefined : sent?.last;
    let bytes = 0;
    for (const number of this.#held.values()) {
      if (bytes >= MAX_QUEUE_REQUEST_BYTES || number > (end ?? number)) break;
      const content = this.#read(number);
      letters.push([number, content]);
      bytes += LETTER_FIELD_BYTES + content.length;
      yield;
    }
    const { series } = this.#update(to, { sent: { to, last: letters[letters.length - 1][0] } });
    return { series, letters };
  }

  /** Deletes letters that have arrived. */
  *confirm({ letters }: Letters): Task {
    this.#waitingSinceMs = this.#jobs.nowMs;
    for (const [number] of letters) {
      this.#held.delete(number);
      this.#journal.put(LETTER + number, undefined);
      yield;
    }
  }

  /** Call this if a queue does not exist. What was sent to it may then go to another. */
  onMissing(queue: string): void {
    if (this.#state?.sent?.to === queue) this.#update(queue, { sent: undefined });
  }

  get #state(): SenderState | undefined {
    return this.#journal.get('letters')?.value as SenderState | undefined;
  }

  /** Stores changes of the sender's state, and creates that state if it is missing or corrupt. */
  #update(to: string, changes: Partial<SenderState>): SenderState {
    const state = { series: this.#jobs.wallMs, last: this.#floor, to, ...this.#state, ...changes };
    this.#journal.put('letters', state);
    return state;
  }

  #errorsOf(job: IndexedJob): object[] {
    return job.errorNumbers.flatMap((number) => {
      const part = job.part(Part.ERROR + number);
      const content = part && this.#journal.read(part);
      return parseObject<object>(content && Buffer.from(content).toString()) ?? [];
    });
  }

  /** Only a malformed job makes a letter too large. It counts as corrupt, or it would hold up all others. */
  #read(number: number): string {
    const record = this.#journal.get(LETTER + number);
    const content = record && this.#journal.read(record);
    return content === undefined || content.length > MAX_DEAD_LETTER_BYTES
      ? ''
      : Buffer.from(content).toString('base64');
  }

  // The receiver's side

  /** Adds a job for each letter of another queue. Letters may arrive more than once. */
  *receive(from: string, { series, letters }: Letters): Task {
    const record = `letters ${from} ${series}`;
    for (const [number, content] of letters) {
      if (number <= ((this.#journal.get(record)?.value as number | undefined) ?? 0)) continue;
      const id = [from.slice(0, MAX_SENDER_LENGTH), series.toString(36), number.toString(36)].join('-');
      const { body, ...letter } = decodeLetter(content);
      this.#journal.put(record, number);
      this.#jobs.send({ ...letter, id }, body);
      const job = hasValue(body) ? undefined : this.#jobs.get(id);
      if (job?.state === 'waiting') this.#jobs.rejectCorrupt(job);
      yield;
    }
  }
}

/**
 * Returns the letter of a job that has failed in `queue`, on any backend, or undefined if it must not be passed on.
 * `earlier` is the job's own origin. The letter has the job's id until its sender or receiver replaces that.
 */
export function letterOf(
  { id, key, options }: Pick<NewJob, 'id' | 'key' | 'options'>,
  failure: {
    readonly queue: string;
    readonly errors: readonly object[];
    readonly earlier: string | undefined;
  },
  to: string,
): (NewJob & { readonly origin: string }) | undefined {
  const { queue } = failure;
  const earlier = parseObject<StoredOrigin>(failure.earlier)?.path;
  const path = [...(Array.isArray(earlier) ? earlier : []), queue];
  if (path.includes(to) || path.length > MAX_DEAD_LETTER_HOPS) return undefined;
  const errors: object[] = [];
  let bytes = 0;
  for (const error of failure.errors.toReversed()) {
    bytes += Buffer.byteLength(JSON.stringify(error));
    if (bytes > MAX_DEAD_LETTER_ERROR_BYTES) break;
    errors.unshift(error);
  }
  // A letter keeps only the key and the name. The other options were meant for another handler, and could make it
  // expire.
  const letter = newJob({ key, name: options.name }, DEFAULT_JOB_OPTIONS, () => id);
  return { ...letter, origin: JSON.stringify({ queue, id, errors, path } satisfies StoredOrigin) };
}

/** A letter that cannot be read becomes a job without a value, so that users see the loss. */
function decodeLetter(content: string): NewJob & { readonly body: Uint8Array } {
  try {
    const letter = readNewJob(new Decoder(Buffer.from(content, 'base64')));
    if (letter.body.length > 0 && letter.body.length <= MAX_DEAD_LETTER_BYTES) return letter;
  } catch {
    // A placeholder is returned below.
  }
  return { ...newJob({}, DEFAULT_JOB_OPTIONS, String), body: NO_BODY };
}
