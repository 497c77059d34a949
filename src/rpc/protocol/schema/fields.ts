// The types that message declarations are made of.

import { sinceEpochMs, wallTime } from '../../../engine/common/wall-time.ts';
import type { Reader } from './reader.ts';
import { MAX_STRING_BYTES, MalformedMessageError, NO_BYTES } from './reader.ts';
import { defaultsOf, structCodec } from './struct.ts';
import type { Codec, Field, Fields, Message, Presence } from './types.ts';
import type { Writer } from './writer.ts';

function primitive<T>(
  type: string,
  initial: T,
  read: (reader: Reader) => T,
  write: (writer: Writer, value: T) => void,
) {
  const codec: Codec<T> = { read, write };
  return (presence: Presence<T> = {}): Field<T> => ({
    default: initial,
    ...presence,
    type,
    codec: () => codec,
  });
}

/** The all-zero id, in the 22 characters of base64url that Kafka's tools print. */
export const ZERO_UUID = 'A'.repeat(22);

export const bool = primitive(
  'bool',
  false,
  (reader) => reader.bool(),
  (writer, value) => writer.bool(value),
);
export const int8 = primitive(
  'int8',
  0,
  (reader) => reader.int8(),
  (writer, value) => writer.int8(value),
);
export const int16 = primitive(
  'int16',
  0,
  (reader) => reader.int16(),
  (writer, value) => writer.int16(value),
);
export const uint16 = primitive(
  'uint16',
  0,
  (reader) => reader.uint16(),
  (writer, value) => writer.uint16(value),
);
export const int32 = primitive(
  'int32',
  0,
  (reader) => reader.int32(),
  (writer, value) => writer.int32(value),
);
export const int64 = primitive(
  'int64',
  0,
  (reader) => reader.int64(),
  (writer, value) => writer.int64(value),
);
/** Milliseconds since 1970. */
export const timestamp = primitive(
  'int64',
  wallTime(0),
  (reader) => wallTime(reader.int64()),
  (writer, value) => writer.int64(sinceEpochMs(value)),
);
export const uuid = primitive(
  'uuid',
  ZERO_UUID,
  (reader) => reader.uuid(),
  (writer, value) => writer.uuid(value),
);

/** Up to this length, comparing a string is faster than decoding it. */
const SHORT_TEXT = 48;
/** The default of all arrays. It is frozen because all messages that lack an array share it. */
const NO_ELEMENTS: never[] = [];
Object.freeze(NO_ELEMENTS);

export function string(presence: Presence<string> = {}): Field<string> {
  const codec = (_: number, isFlexible: boolean) => stringCodec(isFlexible, false) as Codec<string>;
  return { default: '', ...presence, type: 'string', codec };
}

/** Versions that do not allow null write an empty string in its place, as Kafka does. */
export function nullableString(presence: Presence<string | null> = {}): Field<string | null> {
  const codec = (_: number, isFlexible: boolean, isNullable: boolean): Codec<string | null> => {
    const codec = stringCodec(isFlexible, isNullable);
    return isNullable ? codec : { ...codec, write: (writer, value) => codec.write(writer, value ?? '') };
  };
  return { default: null, nullableFrom: 0, ...presence, type: 'string', codec };
}

export function bytes(presence: Presence<Uint8Array> = {}): Field<Uint8Array> {
  const codec = (_: number, isFlexible: boolean) => bytesCodec(isFlexible, false) as Codec<Uint8Array>;
  return { default: NO_BYTES, ...presence, type: 'bytes', codec };
}

export function nullableBytes(presence: Presence<Uint8Array | null> = {}): Field<Uint8Array | null> {
  const codec = (_: number, isFlexible: boolean, isNullable: boolean) => bytesCodec(isFlexible, isNullable);
  return { default: null, nullableFrom: 0, ...presence, type: 'bytes', codec };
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
 * A struct that may be null. It has no length, so a byte before it says whether it is null: 0 in a tagged
 * field, and -1 otherwise.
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

/** How a version encodes the length of a string, a byte field or an array. The length -1 stands for null. */
interface LengthCodec {
  read(reader: Reader): number;
  write(writer: Writer, length: number): void;
}

const int16Length: LengthCodec = {
  read: (reader) => reader.int16(),
  write: (writer, length) => writer.int16(length),
};

const int32Length: LengthCodec = {
  read: (reader) => reader.int32(),
  write: (writer, length) => writer.int32(length),
};

/** Flexible versions write the length plus one, so that null is 0 and takes one byte. */
const compactLength: LengthCodec = {
  read: (reader) => reader.varint() - 1,
  write: (writer, length) => writer.varint(length + 1),
};

function acceptNull(reader: Reader, length: number, isNullable: boolean): null {
  if (isNullable && length === -1) return null;
  throw new MalformedMessageError(
    `The length before byte ${reader.at} is ${length}, and the field needs a value.`,
  );
}

function writeNull(writer: Writer, lengths: LengthCodec, isNullable: boolean): void {
  if (!isNullable) throw new Error('A field of the message is null. This version needs a value there.');
  lengths.write(writer, -1);
}

export function stringCodec(isFlexible: boolean, isNullable: boolean): Codec<string | null> {
  const lengths = isFlexible ? compactLength : int16Length;
  // Most requests repeat the topic, the client id or the group of the one before.
  let last = '';
  return {
    read(reader) {
      const length = lengths.read(reader);
      if (length < 0) return acceptNull(reader, length, isNullable);
      const text = reader.text(length, last);
      if (length <= SHORT_TEXT) last = text;
      return text;
    },
    write(writer, value) {
      if (value === null) return writeNull(writer, lengths, isNullable);
      const length = Buffer.byteLength(value);
      if (length > MAX_STRING_BYTES) {
        throw new Error(
          `A string of the message has ${length} bytes. Kafka's protocol allows ${MAX_STRING_BYTES}.`,
        );
      }
      lengths.write(writer, length);
      writer.text(value, length);
    },
  };
}

function bytesCodec(isFlexible: boolean, isNullable: boolean): Codec<Uint8Array | null> {
  const lengths = isFlexible ? compactLength : int32Length;
  return {
    read(reader) {
      const length = lengths.read(reader);
      return length < 0 ? acceptNull(reader, length, isNullable) : reader.view(length);
    },
    write(writer, value) {
      if (value === null) return writeNull(writer, lengths, isNullable);
      lengths.write(writer, value.length);
      writer.raw(value);
    },
  };
}

function arrayCodec<T>(each: Codec<T>, isFlexible: boolean, isNullable: boolean): Codec<T[] | null> {
  const lengths = isFlexible ? compactLength : int32Length;
  return {
    read(reader) {
      const count = lengths.read(reader);
      if (count < 0) return acceptNull(reader, count, isNullable);
      reader.expectElements(count);
      // Every element takes at least one byte, so the end of the frame stops a loop over a false count.
      const values: T[] = [];
      for (let n = 0; n < count; n++) values.push(each.read(reader));
      return values;
    },
    write(writer, values) {
      if (values === null) return writeNull(writer, lengths, isNullable);
      lengths.write(writer, values.length);
      for (const value of values) each.write(writer, value);
    },
  };
}
