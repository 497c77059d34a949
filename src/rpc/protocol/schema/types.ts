import type { WallTime } from '../../../engine/common/wall-time.ts';
import type { Reader } from './reader.ts';
import type { Writer } from './writer.ts';

/**
 * Which versions of a message have a field, and what its default is. The other versions do not encode the
 * field, and decode it to its default.
 */
export interface Presence<T> {
  /** The first version with the field. Default: 0. */
  readonly from?: number;
  /** The last version with the field. Default: the newest one. */
  readonly to?: number;
  /** The first version in which the field may be null. */
  readonly nullableFrom?: number;
  readonly default?: T;
  /**
   * The number of a tagged field. A message only carries a tagged field whose value differs from the default.
   */
  readonly tag?: number;
  /** If true, the field keeps its fixed-size length prefix even in "flexible" versions, which otherwise use varints. */
  readonly neverFlexible?: boolean;
}

/** Reads and writes values of one type, in the encoding of one message version. */
export interface Codec<T> {
  read(reader: Reader): T;
  write(writer: Writer, value: T): void;
}

/** A declared field. Its name is its key in the struct that holds it. */
export interface Field<T> extends Presence<T> {
  /** The type in the notation of Kafka's definitions, with `{}` for a struct: `int32`, `[]string`, `[]{}`. */
  readonly type: string;
  /** The fields of a struct, or of the structs in an array. */
  readonly fields?: Fields;
  readonly default: T;
  codec(version: number, isFlexible: boolean, isNullable: boolean): Codec<T>;
}

// biome-ignore lint/suspicious/noExplicitAny: a struct holds fields of any type.
export type Fields = { readonly [name: string]: Field<any> };

/** A decoded struct. */
export type Message<F extends Fields> = {
  -readonly [Name in keyof F]: F[Name] extends Field<infer T> ? T : never;
};

/** A message to encode. Fields that are left out get their defaults. */
export type Partially<T> = T extends Uint8Array | WallTime
  ? T
  : T extends readonly (infer Each)[]
    ? readonly Partially<Each>[]
    : T extends object
      ? { readonly [Name in keyof T]?: Partially<T[Name]> }
      : T;
