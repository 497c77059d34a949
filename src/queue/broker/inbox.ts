import { messageOfThrown, requireOptions, TidemarkError } from '../../engine/common/errors.ts';
import { decompress } from '../../engine/log/batch/codecs.ts';
import { abortsTransactions } from '../../engine/log/batch/empty-batch.ts';
import {
  CorruptBatchError,
  isTransactional,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readProducerId,
  readRecordCount,
} from '../../engine/log/batch/record-batch.ts';
import { type RecordVisitor, readRecords } from '../../engine/log/batch/record-batch-reader.ts';
import { readMarker } from '../../engine/log/batch/transaction-marker.ts';
import { decodeTrace, encodeBody, encodeTrace } from '../core/codec.ts';
import { DEFAULT_JOB_OPTIONS, type NewJob, newJob, SEND_OPTIONS } from '../core/job-options.ts';
import { SortedSet } from '../core/sorted-set.ts';
import type { QueueStateMachine } from '../core/state-machine.ts';
import type { Task } from '../core/task.ts';
import { MAX_JOB_TRACE_BYTES, MAX_JOB_VALUE_BYTES } from '../limits.ts';
import { OPTIONS_HEADER, TRACE_HEADER } from '../protocol/requests.ts';
import type { QueueLog } from './queue-log.ts';

const MAX_RECORDS_PER_CALL = 10_000;
/** Decoding cannot be paused, so a large batch is read in parts. */
const MAX_RECORDS_PER_READ = 1_000;
const W3C_TRACE_HEADERS = ['traceparent', 'tracestate', 'baggage'];

/**
 * A position in the order in which records become jobs. Records are sorted by `Visible.visibleAt` first, and by their
 * own offset second.
 */
type InboxPosition = readonly [visibleAt: number, offset: number];

type RecordOrError = Parameters<RecordVisitor> | TidemarkError;

/** Records that are ready to become jobs: one non-transactional batch, or all batches of a committed transaction. */
interface Visible {
  /** The offset of the batch, or of the marker that has committed the transaction. */
  readonly visibleAt: number;
  readonly offsets: readonly number[];
  /** How many of the batches have become jobs. */
  done: number;
}

/**
 * Turns the records that producers write to a queue's topic into jobs. That is how transactions and Kafka clients send
 * jobs. The inbox stores its read position atomically with each new job, so no record becomes a job twice.
 */
export class Inbox {
  readonly #log: QueueLog;
  /** Maps a producer to the offsets of the batches of its open transaction. */
  readonly #open = new Map<number, number[]>();
  readonly #pending = new SortedSet<Visible>((one, other) => one.visibleAt - other.visibleAt);
  /** The first offset of each item in `#open` and `#pending`. */
  readonly #starts = new SortedSet<number>((one, other) => one - other);

  constructor(log: QueueLog) {
    this.#log = log;
  }

  get isEmpty(): boolean {
    return this.#pending.size === 0;
  }

  /** The lowest offset that the inbox still needs. Cleaning must keep the log from there on. */
  get oldest(): number {
    return this.#starts.first ?? Number.POSITIVE_INFINITY;
  }

  /** Registers a batch. Call this in log order, for every batch that the queue did not write itself. */
  readonly add = (batch: Uint8Array): void => {
    if (abortsTransactions(batch, 0)) this.#abortAll();
    if (readRecordCount(batch, 0) === 0) return;
    const offset = readBaseOffset(batch, 0);
    if (!isTransactional(readAttributes(batch, 0))) {
      this.#starts.add(offset);
      this.#pending.add({ visibleAt: offset, offsets: [offset], done: 0 });
      return;
    }
    const producer = readProducerId(batch, 0);
    const offsets = this.#open.get(producer) ?? [];
    const marker = readMarker(batch, 0);
    if (marker === undefined) {
      if (offsets.push(offset) === 1) this.#starts.add(offset);
      this.#open.set(producer, offsets);
    } else if (this.#open.delete(producer)) {
      if (marker.isCommit) this.#pending.add({ visibleAt: offset, offsets, done: 0 });
      else this.#starts.delete(offsets[0]);
    }
  };

  #abortAll(): void {
    for (const [first] of this.#open.values()) this.#starts.delete(first);
    this.#open.clear();
  }

  /** Turns pending records into jobs. Stops after about MAX_RECORDS_PER_CALL records. */
  *drain(queue: QueueStateMachine): Task {
    let left = MAX_RECORDS_PER_CALL;
    for (let next = this.#pending.first; next !== undefined && left > 0; next = this.#pending.first) {
      const [visibleAt, offset] = (this.#log.get('inbox')?.value as InboxPosition) ?? [-1, 0];
      const base = next.offsets[next.done];
      const from = next.visibleAt === visibleAt ? Math.max(offset, base) : base;
      const records = next.visibleAt >= visibleAt ? this.#read(base, from) : [];
      yield* this.#addJobs(queue, records, [next.visibleAt, from]);
      left -= records.length;
      if (records.length < MAX_RECORDS_PER_READ && ++next.done === next.offsets.length) {
        this.#pending.delete(next);
        this.#starts.delete(next.offsets[0]);
      }
      yield;
    }
  }

  *#addJobs(
    queue: QueueStateMachine,
    records: readonly RecordOrError[],
    [visibleAt, from]: InboxPosition,
  ): Task {
    let offset = from;
    for (const record of records) {
      if (record instanceof TidemarkError) queue.addFailed(plainJob(`record-${offset}`), record);
      else {
        [offset] = record;
        addRecord(queue, `record-${offset}`, record);
      }
      this.#log.put('inbox', [visibleAt, ++offset] satisfies InboxPosition);
      yield;
    }
  }

  /**
   * Reads up to MAX_RECORDS_PER_READ records of the batch at `base`, starting at the offset `from`. Returns an error in
   * place of each unreadable record.
   */
  #read(base: number, from: number): RecordOrError[] {
    const [batch] = this.#log.batches(base, this.#log.scannedTo, 1);
    const records: RecordOrError[] = [];
    const add: RecordVisitor = (...record) => void records.push(record);
    const maxRecords = MAX_RECORDS_PER_READ;
    try {
      readRecords(batch, 0, batch.length, add, { decompress, fromOffset: from, maxRecords });
    } catch (cause) {
      if (!(cause instanceof CorruptBatchError)) throw cause;
      const error = new TidemarkError('CORRUPT_MESSAGE', `The record cannot be read. ${cause.message}`);
      while (records.length < Math.min(nextOffset(batch, 0) - from, maxRecords)) records.push(error);
    }
    return records;
  }
}

function plainJob(id: string): NewJob {
  return { id, key: undefined, options: DEFAULT_JOB_OPTIONS, delayMs: 0, ifExists: 'ignore' };
}

function addRecord(
  queue: QueueStateMachine,
  id: string,
  [, sentAt, key, value, headers]: Parameters<RecordVisitor>,
): void {
  const header = (name: string) => headers.find(([each]) => each === name)?.[1]?.toString();
  let job: NewJob;
  try {
    const options = JSON.parse(header(OPTIONS_HEADER) ?? '{}');
    requireOptions(OPTIONS_HEADER, options, SEND_OPTIONS);
    if (value !== null && value.length > MAX_JOB_VALUE_BYTES)
      throw new Error(`Its value has more than ${MAX_JOB_VALUE_BYTES} bytes.`);
    job = newJob({ key: key?.toString() || undefined, ...options }, DEFAULT_JOB_OPTIONS, () => id);
  } catch (cause) {
    const message = `The record is not a valid job: ${messageOfThrown(cause).slice(0, 1_000)}`;
    queue.addFailed(plainJob(id), new TidemarkError('INVALID_RECORD', message));
    return;
  }
  const own = header(TRACE_HEADER)?.slice(0, MAX_JOB_TRACE_BYTES);
  const trace = encodeTrace(
    own === undefined
      ? Object.fromEntries(W3C_TRACE_HEADERS.map((name) => [name, header(name)]))
      : decodeTrace(own),
  );
  queue.send(job, encodeBody({ sentAt, trace, value, nonce: job.id === id ? undefined : `${id} ${sentAt}` }));
}
