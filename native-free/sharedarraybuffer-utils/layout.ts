// A layout describes the fields in a region of shared memory. Each field has a type, an offset and one thread that
// writes it. Fields of different writers never share a cache line, whether their offsets are computed or given. Define
// a layout at the top level of a module, so that a mistake throws as soon as the module loads.

import { POSITION_BYTES } from './position.ts';

/** The widest cache line in use: 64 bytes on x86 and most arm64 processors, 128 bytes on Apple's. */
export const LINE_BYTES = 128;

export type FieldType = 'int32' | 'position';

export interface FieldSpec {
  field: string;
  type: FieldType;
  /** The thread that writes the field. Only fields of the same writer share cache lines. */
  writer: string;
  /** Gives the field its own cache line. Use this if it is read much more often than its writer's other fields. */
  alone?: boolean;
  /** Fixes the field at this byte offset. */
  at?: number;
}

export interface PlacedField {
  field: string;
  type: FieldType;
  writer: string;
  byteOffset: number;
  bytes: number;
}

export interface LayoutOptions {
  /**
   * The alignment of each writer's group of fields, and of the total size. The default is LINE_BYTES. The minimum is
   * 64, which saves space in a table with many rows that only one thread writes.
   */
  alignBytes?: number;
}

export interface Layout<Name extends string = string> {
  name: string;
  /** Total size, a multiple of alignBytes, so that instances can follow each other. */
  bytes: number;
  alignBytes: number;
  /** Sorted by offset. */
  fields: readonly PlacedField[];
  /** The index of each field, in an Int32Array that begins where the layout begins. */
  index: Readonly<Record<Name, number>>;
}

const SIZES: Readonly<Record<FieldType, number>> = { int32: 4, position: POSITION_BYTES };

/** Computes the offsets. Throws if the layout is invalid. */
export function defineLayout<const Specs extends readonly FieldSpec[]>(
  name: string,
  specs: Specs,
  options: LayoutOptions = {},
): Layout<Specs[number]['field']> {
  const alignBytes = options.alignBytes ?? LINE_BYTES;
  if (!Number.isInteger(alignBytes) || alignBytes < 64 || (alignBytes & (alignBytes - 1)) !== 0) {
    throw new RangeError(`${name}: alignBytes must be a power of two of at least 64, not ${alignBytes}.`);
  }
  if (specs.length === 0) throw new RangeError(`${name}: a layout needs at least one field.`);
  const fields = place(name, specs, alignBytes);
  checkPlacement(name, fields, specs, alignBytes);
  const last = fields[fields.length - 1];
  const index: Record<string, number> = {};
  for (const placed of fields) index[placed.field] = placed.byteOffset / 4;
  return {
    name,
    bytes: roundUp(last.byteOffset + last.bytes, alignBytes),
    alignBytes,
    fields,
    index: index as Record<Specs[number]['field'], number>,
  };
}

/** Draws a layout, with one line for each field. */
export function describe(layout: Layout): string {
  const width = Math.max(...layout.fields.map((placed) => placed.field.length));
  const lines = [`${layout.name}, ${layout.bytes} bytes, in lines of ${layout.alignBytes}`];
  let line = -1;
  for (const placed of layout.fields) {
    const fieldLine = Math.floor(placed.byteOffset / layout.alignBytes);
    if (fieldLine !== line) lines.push('+'.padEnd(width + 32, '-'));
    line = fieldLine;
    const offset = String(placed.byteOffset).padStart(6);
    lines.push(
      `|${offset}  ${placed.field.padEnd(width)}  ${placed.type.padEnd(8)}  writer: ${placed.writer}`,
    );
  }
  lines.push('+'.padEnd(width + 32, '-'));
  return lines.join('\n');
}

/** Places fields with a fixed offset first, and then the others, grouped by writer. */
function place(name: string, specs: readonly FieldSpec[], alignBytes: number): PlacedField[] {
  const fields: PlacedField[] = [];
  let end = 0;
  for (const spec of specs) {
    if (SIZES[spec.type] === undefined)
      throw new TypeError(`${name}: ${spec.field} has the unknown type ${spec.type}.`);
    if (spec.at === undefined) continue;
    fields.push(placed(spec, spec.at));
    end = Math.max(end, spec.at + SIZES[spec.type]);
  }
  for (const group of groupsOf(specs)) {
    end = roundUp(end, alignBytes);
    for (const spec of group) {
      const byteOffset = roundUp(end, SIZES[spec.type]);
      fields.push(placed(spec, byteOffset));
      end = byteOffset + SIZES[spec.type];
    }
  }
  return fields.sort((one, other) => one.byteOffset - other.byteOffset);
}

/** Groups the fields without a fixed offset into sets that may share cache lines, keeping their order. */
function groupsOf(specs: readonly FieldSpec[]): Iterable<FieldSpec[]> {
  const groups = new Map<string, FieldSpec[]>();
  for (const spec of specs) {
    if (spec.at !== undefined) continue;
    const key = spec.alone === true ? `${spec.writer}\0${spec.field}` : spec.writer;
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [spec]);
    else group.push(spec);
  }
  return groups.values();
}

function placed(spec: FieldSpec, byteOffset: number): PlacedField {
  return { field: spec.field, type: spec.type, writer: spec.writer, byteOffset, bytes: SIZES[spec.type] };
}

function checkPlacement(
  name: string,
  fields: readonly PlacedField[],
  specs: readonly FieldSpec[],
  alignBytes: number,
): void {
  const alone = new Set(specs.filter((spec) => spec.alone === true).map((spec) => spec.field));
  const names = new Set<string>();
  let previous: PlacedField | undefined;
  for (const current of fields) {
    if (names.has(current.field))
      throw new RangeError(`${name}: the field ${current.field} is defined twice.`);
    names.add(current.field);
    if (
      !Number.isInteger(current.byteOffset) ||
      current.byteOffset < 0 ||
      current.byteOffset % current.bytes !== 0
    ) {
      throw new RangeError(
        `${name}: ${current.field} at byte ${current.byteOffset} is not aligned to its ${current.bytes} bytes.`,
      );
    }
    if (previous !== undefined) {
      const previousEnd = previous.byteOffset + previous.bytes;
      if (current.byteOffset < previousEnd) {
        throw new RangeError(`${name}: ${current.field} overlaps ${previous.field}.`);
      }
      const apart =
        previous.writer !== current.writer || alone.has(previous.field) || alone.has(current.field);
      if (
        apart &&
        Math.floor((previousEnd - 1) / alignBytes) === Math.floor(current.byteOffset / alignBytes)
      ) {
        throw new RangeError(
          `${name}: ${current.field} (${current.writer}) shares a cache line with ${previous.field} (${previous.writer}).`,
        );
      }
    }
    previous = current;
  }
}

function roundUp(value: number, step: number): number {
  return Math.ceil(value / step) * step;
}
