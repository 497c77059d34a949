import type { RecordInput } from '../../src/engine/common/types.ts';
import { readInt32, writeInt32 } from '../../src/engine/log/batch/record-batch.ts';
import { RECORD_BYTES } from '../measure/scenario.ts';

export const NUMBER_BYTES = 4;

/** Records of 256 bytes that begin with their number, from `first` on. */
export function numberedRecords(first: number, count: number): RecordInput[] {
  const bytes = new Uint8Array(count * RECORD_BYTES);
  return Array.from({ length: count }, (_, index) => {
    const at = index * RECORD_BYTES;
    writeInt32(bytes, at, first + index);
    return { value: bytes.subarray(at, at + RECORD_BYTES) };
  });
}

/** A load writes to one topic at a time, and never returns to an earlier one. */
const numbering = { topic: '', next: 0 };

/** Writes the topic's next number into a record. A producer copies the record when it is called, so loads can reuse it. */
export function numbered<R extends { readonly value: Uint8Array }>(topic: string, record: R): R {
  if (topic !== numbering.topic) Object.assign(numbering, { topic, next: 0 });
  writeInt32(record.value, 0, numbering.next++);
  return record;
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

  /** Returns the number of the record. */
  add(value: Uint8Array): number {
    const number = readInt32(value, 0);
    if (this.#seen[number] === 0) this.#count++;
    else this.#isValid = false;
    this.#seen[number] = 1;
    return number;
  }

  /** Expects every record to arrive once more. */
  restart(): void {
    this.#seen.fill(0);
    this.#count = 0;
  }
}
