// Applies the option `redact` to jobs and records. The console's handlers read content only through the ConsoleQueue
// and RecordReader of this file. They never see a hidden value, so they cannot reveal it in a response or through a
// search that matches it.

import { isUtf8 } from 'node:buffer';
import { isUint8Array } from 'node:util/types';
import type { Client } from '../cluster/client/client.ts';
import type { Redact } from '../cluster/http-options.ts';
import { messageOfThrown } from '../engine/common/errors.ts';
import type { StoredJob } from '../queue/client/backend.ts';
import { requireId } from '../queue/client/options.ts';
import type { Queue } from '../queue/client/queue.ts';
import type { JobInfo } from '../queue/client/types.ts';
import type { ExpectedJob, JobAction } from '../queue/core/actions.ts';
import type { ErrorData } from '../queue/core/outcomes.ts';
import { isRounded, restoreDigits, stringifyExact } from './exact-json.ts';
import { decodeAny, parseJson } from './handlers.ts';

const HIDDEN = '[hidden]';

type Management = JobAction | 'signal' | 'pause' | 'resume' | 'unschedule';

export type RecordReader = Pick<Client, 'read'>;

/** `isRedacted` says whether `redact` has changed the job's value. */
export type ConsoleJob = JobInfo &
  Pick<StoredJob, 'options' | 'worker' | 'obstacle'> & { readonly isRedacted: boolean };

/** A queue whose reads are redacted. */
export interface ConsoleQueue extends Pick<Queue, 'list' | 'schedules'> {
  /** The queue itself, for managing it and counting its events. Nothing that it returns or emits is redacted. */
  readonly direct: Pick<Queue, Management | 'settings' | 'on' | 'off'>;
  get(id: string): Promise<ConsoleJob | undefined>;
  /** Applies an action to a job. Rejects if the job no longer has the `expected` state or cursor. */
  change(action: JobAction, id: string, expected: ExpectedJob): Promise<boolean>;
  /** Sends a new job with the value `json`, and with the key and options of `job`. Resolves to the new id. */
  sendCopy(job: ConsoleJob, json: string): Promise<string>;
  /** Reads the queue's counts. Unlike the other reads, this method does not recreate a deleted queue. */
  stats(timeoutMs: number): ReturnType<Queue['stats']>;
}

export class Redactor {
  readonly #redact: Redact | undefined;
  #hasWarned = false;

  constructor(redact?: Redact) {
    this.#redact = redact;
  }

  queue(queue: Queue): ConsoleQueue {
    const { name } = queue;
    const read = (stored: StoredJob): ConsoleJob => {
      const { options, worker, obstacle } = stored;
      const job = this.#job(name, queue.decode(stored));
      return { ...job, options, worker, obstacle, value: restoreDigits(job.value, `${stored.value}`) };
    };
    return {
      direct: queue,
      get: (id) => queue.backend.get(requireId(id), true).then((job) => job && read(job)),
      list: async (options) => (await queue.listStored(options)).map(read),
      schedules: async () =>
        (await queue.backend.schedules()).map((stored) => {
          const { value, ...schedule } = queue.decodeSchedule(stored);
          const json = Buffer.from(stored.value ?? '', 'base64').toString();
          return { ...schedule, value: restoreDigits(this.#content(name, 'value', value), json) };
        }),
      change: (action, id, expected) => queue.backend.change(action, id, {}, expected),
      sendCopy: (job, json) => queue.sendCopy(job, parseJson(json), (text) => withDigitsOf(json, text)),
      stats: (timeoutMs) => queue.backend.stats(timeoutMs),
    };
  }

  reader(client: RecordReader): RecordReader {
    if (this.#redact === undefined) return client;
    return {
      read: async (topic, options) => {
        const hide = (name: string, bytes: Buffer | null) => bytes && this.#bytes(topic, name, bytes);
        const result = await client.read(topic, options);
        const records = result.records.map((record) => ({
          ...record,
          value: hide('value', record.value),
          headers: record.headers.map(([name, value]): [string, Buffer | null] => [name, hide(name, value)]),
        }));
        return { ...result, records };
      },
    };
  }

  /**
   * Redacts a job. Content that came from another queue, such as a child's result, passes through `redact` twice: once
   * with the name of each queue.
   */
  #job(queue: string, job: JobInfo): JobInfo & { isRedacted: boolean } {
    const hide = (name: string, content: unknown, others: readonly (string | undefined)[] = []) =>
      [...new Set([queue, ...others])].reduce(
        (hidden, source) => (source === undefined ? hidden : this.#content(source, name, hidden)),
        content,
      );
    // An error may quote a child's error or a dead letter's value, so the rules of their queues apply to errors too.
    const related = [...new Set([job.origin?.queue, ...job.steps.map(({ child }) => child?.queue)])];
    const hideError = <T extends ErrorData>({ cause, errors, ...error }: T): T => {
      for (const field of ['name', 'message', 'code', 'stack'] as const)
        if (error[field] !== undefined)
          Object.assign(error, { [field]: String(hide('error', error[field], related) ?? '') });
      return {
        ...error,
        ...(cause && { cause: hideError(cause) }),
        ...(errors && { errors: errors.map(hideError) }),
      } as T;
    };
    const value = hide('value', job.value, [job.origin?.queue]);
    return {
      ...job,
      value,
      isRedacted: value !== job.value,
      result: hide('result', job.result),
      progress: hide('progress', job.progress),
      errors: job.errors.map(hideError),
      steps: job.steps.map(({ result, error, ...step }) => ({
        ...step,
        result: hide('result', step.type === 'waitFor' ? hide('signal', result) : result, [
          step.child?.queue,
        ]),
        ...(error && { error: hideError(error) }),
      })),
      signals: job.signals.map((signal) => ({ ...signal, body: hide('signal', signal.body) })),
      ...(job.origin && { origin: { ...job.origin, errors: job.origin.errors.map(hideError) } }),
    };
  }

  /**
   * Applies `redact` to a value. If nothing changes, returns the same object, so that callers can compare with `===`.
   */
  #content(source: string, name: string, content: unknown): unknown {
    const redact = this.#redact;
    if (redact === undefined || content === undefined) return content;
    if (isUint8Array(content)) {
      const bytes = Buffer.from(content);
      const hidden = this.#bytes(source, name, bytes);
      return hidden === bytes ? content : hidden;
    }
    try {
      const whole = { [name]: content };
      const before = JSON.stringify(whole);
      const after = JSON.stringify(whole, function (this: Record<string, unknown>, key, value) {
        if (value === whole) return value;
        return isUint8Array(this[key]) ? HIDDEN : redact(key, value, source);
      });
      return after === before ? content : JSON.parse(after)[name];
    } catch (error) {
      if (!this.#hasWarned)
        process.emitWarning(`The console hides content of '${source}', because it could not be redacted.`, {
          detail: messageOfThrown(error),
        });
      this.#hasWarned = true;
      return HIDDEN;
    }
  }

  /** Redacts bytes that hold JSON or text. Binary data is hidden entirely, because `redact` cannot inspect it. */
  #bytes(source: string, name: string, bytes: Buffer): Buffer {
    if (!isUtf8(bytes)) return Buffer.from(HIDDEN);
    const decoded = decodeAny(bytes);
    const content = decoded === bytes ? bytes.toString() : decoded;
    const hidden = this.#content(source, name, content);
    if (hidden === content) return bytes;
    return Buffer.from(
      typeof hidden === 'string' ? hidden : (stringifyExact(restoreDigits(hidden, `${bytes}`)) ?? ''),
    );
  }
}

/**
 * Undoes the rounding of numbers in a serialized value. `json` is what the user typed, and `text` is the output of the
 * queue's serializer. Returns `text` unchanged unless it is plain JSON.
 */
function withDigitsOf(json: string, text: string): string | Buffer {
  const value = decodeAny(Buffer.from(text));
  if (JSON.stringify(value) !== text) return text;
  const exact = stringifyExact(restoreDigits(value, json));
  // The BullMQ backend parses a string again, which would round a long number, so return bytes in that case. Otherwise
  // prefer a string, because plain BullMQ workers may not be able to read bytes.
  return isRounded(exact) ? Buffer.from(exact) : exact;
}
