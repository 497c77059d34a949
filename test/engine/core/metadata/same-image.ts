import type { ImageFields, MetadataImage } from '../../../../src/engine/core/metadata/image.ts';
import { IdSet, PersistentMap } from '../../../../src/engine/core/metadata/persistent-map.ts';

/** Whether two images have the same content, however they were created. Shared parts are not compared. */
export function isSameImage(one: MetadataImage, other: MetadataImage): boolean {
  if (one === other) return true;
  const names = Object.keys(one.fields) as (keyof ImageFields)[];
  return names.every((name) => isSameField(one.fields[name], other.fields[name]));
}

function isSameField(one: ImageFields[keyof ImageFields], other: ImageFields[keyof ImageFields]): boolean {
  if (!(one instanceof PersistentMap) || !(other instanceof PersistentMap))
    return one === other || isSameValue(one, other);
  if (one.size !== other.size) return false;
  const values: PersistentMap<string | number, unknown> = other;
  for (const [key, value] of one as typeof values) {
    const twin = values.get(key);
    if (value !== twin && !isSameValue(value, twin)) return false;
  }
  return true;
}

/**
 * Text can be compared, because the same function has created both and the order of properties is the same.
 */
function isSameValue(one: unknown, other: unknown): boolean {
  const plain = (value: unknown): unknown => (value instanceof IdSet ? [...value] : value);
  return JSON.stringify(plain(one)) === JSON.stringify(plain(other));
}
