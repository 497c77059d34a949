import type { TidemarkError } from '../common/errors.ts';
import { retry } from '../common/retry.ts';
import type { RecordInput } from '../common/types.ts';
import { singleRecordBatchBytes } from '../log/batch/record-batch-writer.ts';
import { pause } from '../platform/timers.ts';
import { NotWrittenError } from './delivery-errors.ts';
import { inTime } from './host-watch.ts';
import type { SendSettings } from './producer-options.ts';
import { ANY_TOPIC, checkRecord, snapshotOf } from './record-check.ts';
import { backoffMs, type Session } from './session.ts';

/** A send that waits for its topic's metadata. */
interface WaitingCall {
  readonly copies: readonly RecordInput[];
  readonly bytes: number;
  readonly sinceMs: number;
  /** Appends the records, or throws. */
  resume(copies: readonly RecordInput[], sinceMs: number): void;
  fail(error: unknown): void;
}

interface Lookup {
  /** The sends that wait for this topic, oldest first. */
  readonly calls: WaitingCall[];
  /** Callbacks of drained(). */
  readonly onEnded: (() => void)[];
  /** Why the last attempt has failed, if the lookup is being retried. */
  cause?: TidemarkError;
}

/**
 * The sends of a producer that wait for the metadata of their topics. Their records cannot be added to a batch before
 * the partitions are known, so each send keeps a copy of its records.
 */
export class TopicLookups {
  readonly #session: Session;
  readonly #settings: SendSettings;
  readonly #onChange: () => void;
  readonly #byTopic = new Map<string, Lookup>();
  #records = 0;
  #bytes = 0;

  /** `onChange` is called when a call begins or ends its wait. */
  constructor(session: Session, settings: SendSettings, onChange: () => void) {
    this.#onChange = onChange;
    this.#session = session;
    this.#settings = settings;
  }

  get records(): number {
    return this.#records;
  }

  get bytes(): number {
    return this.#bytes;
  }

  has(topic: string): boolean {
    return this.#byTopic.has(topic);
  }

  /**
   * Makes a send wait for its topic's metadata. All sends to that topic share one lookup. Throws immediately for a
   * record that no topic would accept.
   */
  add(
    topic: string,
    records: readonly RecordInput[],
    resume: WaitingCall['resume'],
    fail: WaitingCall['fail'],
  ): void {
    let bytes = 0;
    for (const record of records) {
      checkRecord(record, ANY_TOPIC);
      bytes += singleRecordBatchBytes(record.key, record.value, record.headers);
    }
    const call = {
      copies: records.map(snapshotOf),
      bytes,
      sinceMs: this.#session.clock.nowMs(),
      resume,
      fail,
    };
    (this.#byTopic.get(topic) ?? this.#start(topic)).calls.push(call);
    this.#records += records.length;
    this.#bytes += bytes;
    this.#onChange();
    this.#session.tickSoon();
  }

  /** Resolves when all calls that are waiting now have been appended or have failed. */
  async drained(): Promise<void> {
    const lookups = [...this.#byTopic.values()];
    await Promise.all(lookups.map(({ onEnded }) => new Promise<void>((resolve) => onEnded.push(resolve))));
  }

  failAll(error: TidemarkError): void {
    for (const [topic, lookup] of this.#byTopic) this.#end(topic, lookup, error);
  }

  /** Fails the calls that have waited for longer than `maxBlockMs`. */
  expire(nowMs: number): void {
    const { maxBlockMs } = this.#settings;
    for (const [topic, lookup] of this.#byTopic) {
      const late = lookup.calls.findLastIndex(({ sinceMs }) => sinceMs < nowMs - maxBlockMs) + 1;
      if (late === 0) continue;
      const cause = this.#session.loginError?.() ?? lookup.cause;
      const error = new NotWrittenError(
        'BUFFER_EXHAUSTED',
        `The send has waited for the metadata of topic '${topic}' for ${maxBlockMs} ms. ${cause?.message ?? 'Check that the cluster is running, or increase maxBlockMs.'}`,
        cause && { cause },
      );
      if (late === lookup.calls.length) this.#end(topic, lookup, error);
      else for (const call of lookup.calls.splice(0, late)) this.#release(call, error);
    }
    if (this.#byTopic.size > 0) this.#session.tickSoon();
  }

  #start(topic: string): Lookup {
    const lookup: Lookup = { calls: [], onEnded: [] };
    this.#byTopic.set(topic, lookup);
    this.#lookUp(topic, lookup).then(
      () => this.#end(topic, lookup, undefined),
      (error) => this.#end(topic, lookup, error),
    );
    return lookup;
  }

  /** Finds or creates the topic. While too few brokers are running to create it, this keeps trying. */
  async #lookUp(topic: string, lookup: Lookup): Promise<void> {
    const session = this.#session;
    const { clock, platform } = session;
    const deadlineMs = clock.nowMs() + this.#settings.deliveryTimeoutMs;
    session.hold();
    await retry(
      () => inTime(session, session.topic(topic, true), deadlineMs - clock.nowMs()),
      (error) => {
        lookup.cause = error;
        return (
          error.code === 'LEADER_NOT_AVAILABLE' &&
          clock.nowMs() < deadlineMs &&
          this.#byTopic.get(topic) === lookup
        );
      },
      (failures) => pause(clock, backoffMs(failures, platform.random())),
    ).finally(() => session.release());
  }

  #end(topic: string, lookup: Lookup, error: TidemarkError | undefined): void {
    // The lookup has already ended if its calls timed out or were failed by failAll().
    if (this.#byTopic.get(topic) !== lookup) return;
    this.#byTopic.delete(topic);
    for (const call of lookup.calls) this.#release(call, error);
    for (const listener of lookup.onEnded) listener();
  }

  #release(call: WaitingCall, error: TidemarkError | undefined): void {
    this.#records -= call.copies.length;
    this.#bytes -= call.bytes;
    try {
      if (error === undefined) call.resume(call.copies, call.sinceMs);
      else call.fail(error);
    } catch (thrown) {
      call.fail(thrown);
    }
    this.#onChange();
  }
}
