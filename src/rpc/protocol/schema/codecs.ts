import { MalformedMessageError, type Reader, STRING_BYTES_MAX } from './reader.ts';
import type { Codec } from './types.ts';
import type { Writer } from './writer.ts';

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
  return {
    read(reader) {
      const length = lengths.read(reader);
      return length < 0 ? acceptNull(reader, length, isNullable) : reader.text(length);
    },
    write(writer, value) {
      if (value === null) return writeNull(writer, lengths, isNullable);
      const length = Buffer.byteLength(value);
      if (length > STRING_BYTES_MAX) {
        throw new Error(
          `A string of the message has ${length} bytes. Kafka's protocol allows ${STRING_BYTES_MAX}.`,
        );
      }
      lengths.write(writer, length);
      writer.text(value, length);
    },
  };
}

export function bytesCodec(isFlexible: boolean, isNullable: boolean): Codec<Uint8Array | null> {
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

export function arrayCodec<T>(each: Codec<T>, isFlexible: boolean, isNullable: boolean): Codec<T[] | null> {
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
