// When a job fails permanently, a copy of it, called a letter, is sent to the queue that `deadLetter` names:
//
//    the job fails, and ---> the letter is synced ---> the other queue adds a job, ---> the letter is deleted
//    its letter is stored    and sent                  syncs, and responds
//
// A letter is stored atomically with the failure. Retrying or removing the failed job does not affect the letter.
// Letters are numbered and delivered in order, so the receiver detects duplicates by remembering the highest number.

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

/** The journal record of a letter is named with this prefix, followed by the letter's number. */
const LETTER = 'letter ';
/** The estimated size of a letter without its content. Counting it also limits the number of letters per request. */
const LETTER_FIELD_BYTES = 128;
/**
 * A received letter becomes a job whose id is the name of the sending queue plus two numbers. The name is truncated to
 * this length, so that the id stays within MAX_JOB_NAME_BYTES.
 */
const MAX_SENDER_LENGTH = 230;

/** Describes the failed job that a dead letter was copied from. It is stored in the dead letter's body. */
export interface StoredOrigin {
  readonly queue: string;
  readonly id: string;
  readonly errors: readonly object[];
  /** All queues in which the value has failed. To prevent loops, the value is never sent to any of them again. */
  readonly path: readonly string[];
}

/** The letters of one request. `content` is the output of writeNewJob() in base64, or empty for a corrupt letter. */
export interface Letters {
  /**
   * The time of the sending queue's first letter. If that queue is deleted and created again, its numbers start over,
   * and the new `series` keeps the receiver from mistaking new letters for duplicates.
   */
  readonly series: number;
  readonly letters: readonly (readonly [number: number, content: string])[];
}

interface SenderState {
  readonly series: number;
  /** `last` is the number of the newest letter. `to` is the `deadLetter` setting when that letter was created. */
  readonly last: number;
  readonly to: string;
  /**
   * The destination and the highest letter number of the latest request. These letters may already have arrived, so
   * they must not be sent to a different queue if `deadLetter` changes.
   */
  readonly sent?: { readonly to: string; readonly last: number } | undefined;
}

/** The part of QueueStateMachine that DeadLetters uses. */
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
  /**
   * The lower bound for the numbers of new letters. It keeps this leader from reusing the numbers of earlier leaders.
   */
  #floor = 0;
  /**
   * When the wait for the next delivery began. Letters that are restored from the log have waited for an unknown time,
   * so the initial value makes them count as stuck until the first delivery.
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

  /**
   * The queue to which the next letter must be sent, or undefined if there are no letters. If the `deadLetter` setting
   * was removed, the remaining letters go to the queue that it named before.
   */
  get destination(): string | undefined {
    const { first } = this.#held;
    if (first === undefined) return undefined;
    const { sent, to } = this.#state ?? {};
    return sent !== undefined && first <= sent.last ? sent.to : (this.#jobs.settings.deadLetter ?? to);
  }

  /** Creates the dead letter of a job that has failed permanently. Call this after the job's last error is stored. */
  post(job: IndexedJob): void {
    const { name: queue, settings } = this.#jobs;
    const to = settings.deadLetter;
    if (to === null) return;
    const errors = this.#errorsOf(job);
    // If the job's body is corrupt, still send a letter, with the job's errors but without a value.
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

  /** Returns the letters for the next request to the queue `to`. Returns no letters if the destination has changed. */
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

  /** Call this if the destination queue does not exist. Unconfirmed letters may then be sent to a different queue. */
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

  /**
   * Returns a letter's content in base64, or an empty string if it is corrupt. An oversized letter, which only a
   * malformed job can cause, is treated as corrupt too. Otherwise it would block all letters behind it.
   */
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
 * Builds the dead letter for a job that has failed in `failure.queue`. All backends use this function. Returns
 * undefined if the value has already failed in the queue `to`, or has been forwarded too many times.
 *
 * If the failed job was itself a dead letter, `failure.earlier` is its origin. The returned letter still has the failed
 * job's id, which the sender or the receiver must replace.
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
  // A letter inherits only the job's key and name. The other options were meant for a different handler, and
  // `expiresInMs` could even make the letter expire.
  const letter = newJob({ key, name: options.name }, DEFAULT_JOB_OPTIONS, () => id);
  return { ...letter, origin: JSON.stringify({ queue, id, errors, path } satisfies StoredOrigin) };
}

/** Decodes a received letter. An unreadable letter becomes a job without a value, so that users can see the loss. */
function decodeLetter(content: string): NewJob & { readonly body: Uint8Array } {
  try {
    const letter = readNewJob(new Decoder(Buffer.from(content, 'base64')));
    if (letter.body.length > 0 && letter.body.length <= MAX_DEAD_LETTER_BYTES) return letter;
  } catch {
    // A placeholder is returned below.
  }
  return { ...newJob({}, DEFAULT_JOB_OPTIONS, String), body: NO_BODY };
}
