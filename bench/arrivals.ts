import type { RecordInput } from '../src/engine/common/types.ts';
import { RECORD_BYTES } from './scenario.ts';

/** Records of 256 bytes that begin with their number, from `first` on. */
export function numberedRecords(first: number, count: number): RecordInput[] {
  const bytes = new Uint8Array(count * RECORD_BYTES);
  const view = new DataView(bytes.buffer);
  return Array.from({ length: count }, (_, index) => {
    const at = index * RECORD_BYTES;
    view.setUint32(at, first + index, true);
    return { value: bytes.subarray(at, at + RECORD_BYTES) };
  });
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
    const number = value[0] | (value[1] << 8) | (value[2] << 16) | (value[3] << 24);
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
