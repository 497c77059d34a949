import { TidemarkError } from '../common/errors.ts';
import { PRODUCER_WAITING_RECORDS_MAX } from '../common/limits.ts';
import { nowMs } from '../platform/clock.ts';
import { Backlog } from './backlog.ts';

/** A call whose records wait for room in the buffer, or for their topic to be looked up. */
export interface WaitingSend {
  readonly topic: string;
  readonly records: number;
  /** Returns false if the call has to wait longer. Throws if it can no longer succeed. */
  resume(): boolean;
  fail(error: TidemarkError): void;
}

/** The queue of a producer's calls that cannot write their records yet. Each waits for all before it. */
export class WaitingSends {
  readonly #bufferBytes: number;
  readonly #maxBlockMs: number;
  readonly #queue = new Backlog<{ readonly send: WaitingSend; readonly sinceMs: number }>();
  #records = 0;
  #isResuming = false;

  constructor(bufferBytes: number, maxBlockMs: number) {
    this.#bufferBytes = bufferBytes;
    this.#maxBlockMs = maxBlockMs;
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  /** Waiting calls keep copies of their records: the queue has to be bounded too. */
  requireRoomFor(records: number): void {
    if (this.#records === 0 || this.#records + records <= PRODUCER_WAITING_RECORDS_MAX) return;
    throw new TidemarkError(
      'BUFFER_EXHAUSTED',
      `The producer has ${this.#records} records that wait for their topic, or for room in its buffer of ${this.#bufferBytes} bytes. Await earlier sends before sending more.`,
    );
  }

  add(send: WaitingSend, sinceMs = nowMs()): void {
    this.#queue.push({ send, sinceMs });
    this.#records += send.records;
  }

  /** Resolves when everything that waits now has been written or has failed. */
  passed(): Promise<void> {
    return new Promise((resolve) => {
      const resume = (): boolean => {
        resolve();
        return true;
      };
      this.add({ topic: '', records: 0, resume, fail: () => resolve() }, Number.POSITIVE_INFINITY);
    });
  }

  resume(): void {
    // With acks 0 a batch is settled while it is sent, inside the call that is being resumed.
    if (this.#isResuming) return;
    this.#isResuming = true;
    for (let next = this.#queue.first; next !== undefined; next = this.#queue.first) {
      try {
        if (!next.send.resume()) break;
        this.#shift();
      } catch (error) {
        this.#failFirst(error as TidemarkError);
      }
    }
    this.#isResuming = false;
  }

  /** The topic does not exist, or could not be looked up. */
  failTopic(topic: string, error: TidemarkError): void {
    for (const { send } of this.#queue.takeOut(({ send }) => send.topic === topic && send.records > 0)) {
      this.#records -= send.records;
      send.fail(error);
    }
    this.resume();
  }

  failAll(error: TidemarkError): void {
    while (!this.isEmpty) this.#failFirst(error);
  }

  /** Fails the calls that have waited too long. */
  expire(): void {
    const latestMs = nowMs() - this.#maxBlockMs;
    while (this.#queue.first !== undefined && this.#queue.first.sinceMs < latestMs) {
      const sentence = `The producer's buffer of ${this.#bufferBytes} bytes had no room for ${this.#maxBlockMs} ms. Await earlier sends before sending more, or give the producer more bufferBytes.`;
      this.#failFirst(new TidemarkError('BUFFER_EXHAUSTED', sentence));
    }
    this.resume();
  }

  #shift(): WaitingSend {
    const { send } = this.#queue.shift();
    this.#records -= send.records;
    return send;
  }

  #failFirst(error: TidemarkError): void {
    this.#shift().fail(error);
  }
}
