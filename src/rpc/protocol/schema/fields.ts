// The types that message declarations are made of.

import { wallTime } from '../../../engine/common/wall-time.ts';
import type { Reader } from './reader.ts';
import { MAX_STRING_BYTES, MalformedMessageError, NO_BYTES } from './reader.ts';
import { defaultsOf, structCodec } from './struct.ts';
import type { Codec, Field, Fields, Message, Presence } from './types.ts';
import type { Writer } from './writer.ts';

/** Up to this length, a loop over a string is faster than a call into Node.js. */
const SHORT_TEXT = 48;

type ScalarType = 'bool' | 'int8' | 'int16' | 'uint16' | 'int32' | 'int64' | 'uuid' | 'string' | 'bytes';

/**
 * The codec of all types other than structs and arrays. They share one class, so that V8 compiles the loop over a
 * struct's fields into one piece of code. With a function per type, the loop would jump through a dozen functions,
 * which are no longer in the CPU cache after the thread has slept.
 */
class ScalarCodec<T> implements Codec<T> {
  readonly #type: ScalarType;
  readonly #isFlexible: boolean;
  readonly #isNullable: boolean;
  /**
   * The last short string that was read. It is cached because most requests have the same topic, client id or group as
   * the previous request.
   */
  #last = '';

  constructor(type: ScalarType, isFlexible: boolean, isNullable: boolean) {
    this.#type = type;
    this.#isFlexible = isFlexible;
    this.#isNullable = isNullable;
  }

  read(reader: Reader): T {
    return this.#read(reader) as T;
  }

  #read(reader: Reader): unknown {
    const type = this.#type;
    if (type === 'int32') return reader.int32();
    if (type === 'int16') return reader.int16();
    if (type === 'int64') return reader.int64();
    if (type === 'bool') return reader.bool();
    if (type === 'int8') return reader.int8();
    if (type === 'uint16') return reader.uint16();
    if (type === 'uuid') return reader.uuid();
    const length = readLength(reader, this.#isFlexible, type === 'string');
    if (length < 0) return acceptNull(reader, length, this.#isNullable);
    if (type === 'bytes') return reader.view(length);
    const text = reader.text(length, this.#last);
    if (length <= SHORT_TEXT) this.#last = text;
    return text;
  }

  write(writer: Writer, value: T): void {
    const type = this.#type;
    if (type === 'int32') writer.int32(value as number);
    else if (type === 'int16') writer.int16(value as number);
    else if (type === 'int64') writer.int64(value as number);
    else if (type === 'bool') writer.bool(value as boolean);
    else if (type === 'int8') writer.int8(value as number);
    else if (type === 'uint16') writer.uint16(value as number);
    else if (type === 'uuid') writer.uuid(value as string);
    else if (value === null)
      writeLength(writer, nullLength(this.#isNullable), this.#isFlexible, type === 'string');
    else if (type === 'bytes') {
      writeLength(writer, (value as Uint8Array).length, this.#isFlexible, false);
      writer.raw(value as Uint8Array);
    } else {
      const length = byteLengthOf(value as string);
      writeLength(writer, length, this.#isFlexible, true);
      writer.text(value as string, length);
    }
  }
}

function scalar<T>(type: ScalarType, initial: T, declared: Presence<T> = {}) {
  const codec = (_: number, isFlexible: boolean, isNullable: boolean) =>
    new ScalarCodec<T>(type, isFlexible, isNullable && initial === null);
  return (presence: Presence<T> = {}): Field<T> => ({
    default: initial,
    ...declared,
    ...presence,
    type,
    codec,
  });
}

/** The all-zero id, in the 22 characters of base64url that Kafka's tools print. */
export const ZERO_UUID = 'A'.repeat(22);

export const bool = scalar('bool', false);
export const int8 = scalar('int8', 0);
export const int16 = scalar('int16', 0);
export const uint16 = scalar('uint16', 0);
export const int32 = scalar('int32', 0);
export const int64 = scalar('int64', 0);
/** Milliseconds since 1970. */
export const timestamp = scalar('int64', wallTime(0));
export const uuid = scalar('uuid', ZERO_UUID);
export const string = scalar('string', '');
export const bytes = scalar<Uint8Array>('bytes', NO_BYTES);
export const nullableBytes = scalar<Uint8Array | null>('bytes', null, { nullableFrom: 0 });

/** The default of arrays that cannot be null. It is frozen because all messages that lack an array share it. */
const NO_ELEMENTS: never[] = [];
Object.freeze(NO_ELEMENTS);

/** A string that may be null. In versions that do not allow null, an empty string is written instead, as Kafka does. */
export function nullableString(presence: Presence<string | null> = {}): Field<string | null> {
  const codec = (_: number, isFlexible: boolean, isNullable: boolean): Codec<string | null> => {
    const codec = new ScalarCodec<string | null>('string', isFlexible, isNullable);
    if (isNullable) return codec;
    return {
      read: (reader) => codec.read(reader),
      write: (writer, value) => codec.write(writer, value ?? ''),
    };
  };
  return { default: null, nullableFrom: 0, ...presence, type: 'string', codec };
}

/**
 * Record batches, which are not decoded. Their default is empty and not null, because some clients fail on
 * null.
 */
export function records(presence: Presence<Uint8Array | null> = {}): Field<Uint8Array | null> {
  return { ...nullableBytes({ default: NO_BYTES, ...presence }), type: 'records' };
}

export function array<T>(element: Field<T>, presence: Presence<T[]> = {}): Field<T[]> {
  const codec = (version: number, isFlexible: boolean) =>
    arrayCodec(element.codec(version, isFlexible, false), isFlexible, false) as Codec<T[]>;
  return { default: NO_ELEMENTS, ...presence, type: `[]${element.type}`, fields: element.fields, codec };
}

export function nullableArray<T>(element: Field<T>, presence: Presence<T[] | null> = {}): Field<T[] | null> {
  const codec = (version: number, isFlexible: boolean, isNullable: boolean) =>
    arrayCodec(element.codec(version, isFlexible, false), isFlexible, isNullable);
  return {
    default: null,
    nullableFrom: 0,
    ...presence,
    type: `[]${element.type}`,
    fields: element.fields,
    codec,
  };
}

export function struct<F extends Fields>(fields: F, presence: Presence<Message<F>> = {}): Field<Message<F>> {
  const codec = (version: number, isFlexible: boolean) => structCodec(fields, version, isFlexible);
  return { default: defaultsOf(fields), ...presence, type: '{}', fields, codec };
}

export function structArray<F extends Fields>(fields: F, presence?: Presence<Message<F>[]>) {
  return array(struct(fields), presence);
}

export function nullableStructArray<F extends Fields>(fields: F, presence?: Presence<Message<F>[] | null>) {
  return nullableArray(struct(fields), presence);
}

/**
 * A struct that may be null. It is preceded by one byte, which is 1 if the struct is present. For null, the byte is 0
 * in a tagged field, and -1 in any other field.
 */
export function nullableStruct<F extends Fields>(
  fields: F,
  presence: Presence<Message<F> | null> = {},
): Field<Message<F> | null> {
  const codec = (version: number, isFlexible: boolean): Codec<Message<F> | null> => {
    const each = structCodec(fields, version, isFlexible);
    return {
      read: (reader) => (reader.int8() <= 0 ? null : each.read(reader)),
      write(writer, value) {
        writer.int8(value === null ? (presence.tag === undefined ? -1 : 0) : 1);
        if (value !== null) each.write(writer, value);
      },
    };
  };
  return { default: null, nullableFrom: 0, ...presence, type: '{}', fields, codec };
}

/**
 * Reads the length of a string, a byte field or an array. Returns -1 for null. Kafka's newer, "flexible" versions
 * encode the length plus one as a varint, so that null is 0.
 */
function readLength(reader: Reader, isFlexible: boolean, isString: boolean): number {
  if (isFlexible) return reader.varint() - 1;
  return isString ? reader.int16() : reader.int32();
}

function writeLength(writer: Writer, length: number, isFlexible: boolean, isString: boolean): void {
  if (isFlexible) writer.varint(length + 1);
  else if (isString) writer.int16(length);
  else writer.int32(length);
}

function acceptNull(reader: Reader, length: number, isNullable: boolean): null {
  if (isNullable && length === -1) return null;
  throw new MalformedMessageError(
    `The length before byte ${reader.at} is ${length}, and the field needs a value.`,
  );
}

function nullLength(isNullable: boolean): -1 {
  if (isNullable) return -1;
  throw new Error('A field of the message is null. This version needs a value there.');
}

/** Returns the length of a string in UTF-8 bytes. Throws if it is too long for the protocol, or is not a string. */
function byteLengthOf(text: string): number {
  if (typeof text === 'string' && isShortAscii(text)) return text.length;
  const length = Buffer.byteLength(text);
  if (length <= MAX_STRING_BYTES) return length;
  throw new Error(
    `A string of the message has ${length} bytes. Kafka's protocol allows ${MAX_STRING_BYTES}.`,
  );
}

function isShortAscii(text: string): boolean {
  if (text.length > SHORT_TEXT) return false;
  for (let n = 0; n < text.length; n++) if (text.charCodeAt(n) > 0x7f) return false;
  return true;
}

function arrayCodec<T>(each: Codec<T>, isFlexible: boolean, isNullable: boolean): Codec<T[] | null> {
  return {
    read(reader) {
      const count = readLength(reader, isFlexible, false);
      if (count < 0) return acceptNull(reader, count, isNullable);
      reader.expectElements(count);
      // A forged count does no harm: every element takes at least one byte, so the reader throws at
      // the end of the frame.
      const values: T[] = [];
      for (let n = 0; n < count; n++) values.push(each.read(reader));
      return values;
    },
    write(writer, values) {
      writeLength(writer, values === null ? nullLength(isNullable) : values.length, isFlexible, false);
      for (const value of values ?? NO_ELEMENTS) each.write(writer, value);
    },
  };
}
