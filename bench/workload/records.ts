// The records that a load sends. Each value begins with a prefix, which is written just before the record is sent:
//
//   | number within the topic (4 bytes) | with consumers: when its call was due, in µs (4 bytes) | ...
import { readFileSync, statSync } from 'node:fs';
import { readInt32, writeInt32 } from '../../src/engine/log/batch/record-batch.ts';

export const RECORD_BYTES = 256;
export const NUMBER_BYTES = 4;
export const TIMED_PREFIX_BYTES = 8;
/** A larger value would not fit into a batch with the default settings. */
export const MAX_VALUE_BYTES = 1_000_000;
const MAX_PAYLOAD_MIB = 64;

export interface BenchRecord {
  key?: string | undefined;
  readonly value: Uint8Array;
}

/** Returns records whose values repeat a pattern. */
export function sampleRecords(count: number, bytes = RECORD_BYTES): BenchRecord[] {
  return Array.from({ length: count }, (_, index) => {
    const value = new Uint8Array(bytes);
    for (let at = 0; at < bytes; at++) value[at] = (index * 31 + at * 7) & 0xff;
    return { key: undefined, value };
  });
}

const EVENTS = ['created', 'paid', 'packed', 'shipped', 'delivered', 'returned', 'cancelled'];

/** Returns records that resemble an application's JSON events, cut to the size. They are the same in every run. */
export function variedRecords(count: number, bytes = RECORD_BYTES): BenchRecord[] {
  let state = 1;
  const below = (limit: number): number => {
    state = (state * 48_271) % 0x7fff_ffff;
    return state % limit;
  };
  return Array.from({ length: count }, (_, index) => {
    let text = '';
    while (text.length < bytes)
      text += JSON.stringify({
        id: below(2 ** 31).toString(16) + below(2 ** 31).toString(16),
        type: `order.${EVENTS[below(EVENTS.length)]}`,
        time: new Date(1_700_000_000_000 + 1_000 * index + below(1_000)),
        customer: `user${below(100_000)}@example.org`,
        item: { sku: `SKU-${below(5_000)}`, quantity: 1 + below(9), price: below(50_000) / 100 },
      });
    return { key: undefined, value: Buffer.from(text.slice(0, bytes)) };
  });
}

/** Returns the lines of a payload file that are not empty. They are decoded as Latin-1, which preserves every byte. */
export function readPayload(path: string): string[] {
  const stats = statSync(path);
  if (!stats.isFile() || stats.size > MAX_PAYLOAD_MIB << 20)
    throw new Error(`It must be a regular file of at most ${MAX_PAYLOAD_MIB} MiB.`);
  const lines = readFileSync(path, 'latin1').split(/\r?\n/).filter(Boolean);
  if (lines.length === 0) throw new Error('The file is empty. It needs one record per line.');
  if (lines.some(({ length }) => length > MAX_VALUE_BYTES))
    throw new Error(`A line may have at most ${MAX_VALUE_BYTES} bytes.`);
  return lines;
}

/** Returns the records of a payload file, and repeats the first ones to fill the last call of `batch` records. */
export function payloadRecords(path: string, prefixBytes: number, batch: number): BenchRecord[] {
  const lines = readPayload(path);
  return Array.from({ length: batch * Math.ceil(lines.length / batch) }, (_, index) => ({
    key: undefined,
    value: Buffer.from(' '.repeat(prefixBytes) + lines[index % lines.length], 'latin1'),
  }));
}

/** A process writes to one topic at a time, and never returns to an earlier topic. */
const numbering = { topic: '', next: 0 };

/** Writes the topic's next number into a record. A producer copies each record during the call, so loads reuse them. */
export function numbered(topic: string, record: BenchRecord): BenchRecord {
  if (topic !== numbering.topic) Object.assign(numbering, { topic, next: 0 });
  writeInt32(record.value, 0, numbering.next++);
  return record;
}

export function writeDueTime(value: Uint8Array, dueMs: number): void {
  writeInt32(value, NUMBER_BYTES, (1_000 * dueMs) | 0);
}

/** The time since a record's call was due. The stored time wraps around, so the result is right for up to 35 minutes. */
export function ageMsOf(value: Uint8Array): number {
  return ((1_000 * performance.now() - readInt32(value, NUMBER_BYTES)) | 0) / 1_000;
}

/** Checks that each numbered record arrives exactly once. */
export class Arrivals {
  readonly #seen: Uint8Array;
  #count = 0;
  #isValid = true;

  constructor(limit: number) {
    this.#seen = new Uint8Array(limit);
  }

  /** How many different records have arrived. */
  get count(): number {
    return this.#count;
  }

  /** False if a record has arrived twice, or one that was never sent. */
  get isValid(): boolean {
    return this.#isValid;
  }

  add(value: Uint8Array): void {
    const number = readInt32(value, 0);
    if (this.#seen[number] === 0) this.#count++;
    else this.#isValid = false;
    this.#seen[number] = 1;
  }

  /** Expects every record to arrive once more. */
  restart(): void {
    this.#seen.fill(0);
    this.#count = 0;
  }
}
