// What clients sent and read while brokers failed: plain data that threads can exchange.

/** Values are unique whole numbers. Each writer has a block of its own. */
const WRITER_BLOCK = 2 ** 32;

/** The nth value of a writer. */
export function valueNumbered(writer: number, n: number): number {
  return writer * WRITER_BLOCK + n;
}

export function writerOf(value: number): number {
  return Math.floor(value / WRITER_BLOCK);
}

/** How a value is printed. */
export function nameOf(value: number): string {
  return `w${writerOf(value)}#${value % WRITER_BLOCK}`;
}

export interface WriterSetup {
  readonly id: number;
  readonly acks: 1 | 'all';
  /** Its records must be in the log at most once, and in the order of the sends. */
  readonly isIdempotent: boolean;
}

/** An acknowledged record, and its place according to the cluster. */
export interface Acknowledgement {
  readonly value: number;
  readonly partition: number;
  readonly offset: number;
}

/** The response to a read from the offset `from`. The next read begins at `next`. */
export interface Poll {
  readonly reader: string;
  readonly partition: number;
  readonly from: number;
  readonly next: number;
  /** The offsets and values of the records, in the order of the response. */
  readonly offsets: readonly number[];
  readonly values: readonly number[];
}

/** Every record of a partition below the HWM, read after all faults. */
export interface FinalLog {
  readonly partition: number;
  readonly offsets: readonly number[];
  readonly values: readonly number[];
  readonly hwm: number;
  /** The offsets of the records of aborted transactions, which `offsets` leaves out. */
  readonly aborted?: readonly number[];
}

/** What a consumer group did that was to handle every record. */
export interface GroupHistory {
  isHandled(partition: number, offset: number): boolean;
  /** In the order of their log. */
  readonly commits: readonly { readonly partition: number; readonly offset: number }[];
  /** The partitions of each member. */
  readonly generations: readonly {
    readonly generation: number;
    readonly assigned: readonly (readonly number[])[];
  }[];
}

export interface History {
  readonly writers: readonly WriterSetup[];
  /** Maps each writer to how many values it has sent. Any other value is a phantom. */
  readonly begun: ReadonlyMap<number, number>;
  readonly acknowledged: readonly Acknowledgement[];
  readonly polls: readonly Poll[];
  readonly logs: readonly FinalLog[];
  readonly group?: GroupHistory;
}
