import { MalformedMessageError, type Reader } from './reader.ts';
import type { Codec, Field, Fields, Message } from './types.ts';
import { Writer } from './writer.ts';

interface BoundField {
  readonly name: string;
  readonly field: Field<unknown>;
  readonly codec: Codec<unknown>;
}

/**
 * Returns the default of every field. The object is frozen because all messages that lack a struct share it.
 */
export function defaultsOf<F extends Fields>(fields: F): Message<F> {
  const entries = Object.entries(fields).map(([name, field]) => [name, field.default]);
  return Object.freeze(Object.fromEntries(entries)) as Message<F>;
}

/**
 * Returns the fields that a version has: plain ones in the order of their declaration, tagged ones in the
 * order of their tags.
 */
function bind(fields: Fields, version: number, isFlexible: boolean): [BoundField[], BoundField[]] {
  const plain: BoundField[] = [];
  const tagged: BoundField[] = [];
  for (const [name, field] of Object.entries(fields)) {
    const { from = 0, to = version, nullableFrom = Number.POSITIVE_INFINITY, tag, neverFlexible } = field;
    if (version < from || version > to) continue;
    const codec = field.codec(version, isFlexible && neverFlexible !== true, version >= nullableFrom);
    (tag === undefined ? plain : tagged).push({ name, field, codec });
  }
  return [plain, tagged.sort((one, other) => Number(one.field.tag) - Number(other.field.tag))];
}

/**
 * A struct that occurs in many messages, and is encoded only once per version. The encoded bytes are cached under
 * `key`, so the caller must pass a new key whenever the content changes.
 */
export class SharedStruct<T> {
  readonly key: object;
  readonly make: () => T;

  constructor(key: object, make: () => T) {
    this.key = key;
    this.make = make;
  }
}

export function structCodec<F extends Fields>(
  fields: F,
  version: number,
  isFlexible: boolean,
): Codec<Message<F>> {
  const [plain, tagged] = bind(fields, version, isFlexible);
  // A decoded message gets every declared field, even those that its version lacks, so that all have the same shape.
  const all = Object.entries(fields).map(([name, field]) => ({
    name,
    initial: field.default,
    codec: plain.find((bound) => bound.name === name)?.codec,
  }));
  const shared = new WeakMap<object, Buffer>();
  const codec: Codec<Message<F>> = {
    read(reader) {
      const value: Record<string, unknown> = {};
      for (const { name, initial, codec } of all) value[name] = codec ? codec.read(reader) : initial;
      if (isFlexible) readTagged(reader, tagged, value);
      return value as Message<F>;
    },
    write(writer, message) {
      if (message instanceof SharedStruct) {
        const bytes = shared.get(message.key) ?? encode(message.make() as Message<F>);
        shared.set(message.key, bytes);
        writer.raw(bytes);
        return;
      }
      const value: Readonly<Record<string, unknown>> = message;
      for (const { name, field, codec } of plain) {
        const given = value[name];
        codec.write(writer, given === undefined ? field.default : given);
      }
      if (isFlexible) writeTagged(writer, tagged, value);
    },
  };
  const encode = (message: Message<F>): Buffer => {
    const content = new Writer();
    codec.write(content, message);
    return content.written;
  };
  return codec;
}

function readTagged(reader: Reader, tagged: readonly BoundField[], value: Record<string, unknown>): void {
  const count = reader.varint();
  if (count > 0) reader.expectElements(count);
  for (let left = count; left > 0; left--) {
    const tag = reader.varint();
    const size = reader.varint();
    const start = reader.advance(size);
    const known = tagged.find(({ field }) => field.tag === tag);
    // Skip an unknown tag, which a newer version of the protocol may have added.
    if (known === undefined) continue;
    reader.at = start;
    value[known.name] = known.codec.read(reader);
    if (reader.at !== start + size) {
      throw new MalformedMessageError(
        `The tagged field ${tag} at byte ${start} claims ${size} bytes and has ${reader.at - start}.`,
      );
    }
  }
}

function writeTagged(
  writer: Writer,
  tagged: readonly BoundField[],
  value: Readonly<Record<string, unknown>>,
): void {
  let count = 0;
  for (const { name, field } of tagged) if (!isDefault(value[name], field)) count++;
  writer.varint(count);
  if (count === 0) return;
  for (const { name, field, codec } of tagged) {
    if (isDefault(value[name], field)) continue;
    const content = new Writer();
    codec.write(content, value[name]);
    writer.varint(Number(field.tag));
    writer.varint(content.length);
    writer.raw(content.written);
  }
}

function isDefault(value: unknown, { default: initial, fields }: Field<unknown>): boolean {
  if (value === undefined || value === initial) return true;
  if (Array.isArray(value)) return value.length === 0 && initial !== null;
  if (value === null || fields === undefined) return false;
  const struct = value as Readonly<Record<string, unknown>>;
  return Object.entries(fields).every(([name, field]) => isDefault(struct[name], field));
}
