// What a single request of a client in another process may cost. Requests that name only what exists stay far below.

import type { MetadataCache } from '../../../engine/broker/api/metadata-cache.ts';
import {
  ELEMENTS_A_PARTITION,
  NAME_MAX_LENGTH,
  PLAIN_BYTES_A_PARTITION,
  PLAIN_REQUEST_MAX_BYTES,
  REQUEST_ELEMENTS_MAX,
} from '../../../engine/common/limits.ts';
import { syncGroup } from '../../../groups/protocol/groups.ts';
import { MalformedMessageError } from '../../../rpc/protocol/schema/reader.ts';
import type { Fields, Message } from '../../../rpc/protocol/schema/types.ts';
import { fetch, produce } from '../../protocol/records.ts';
import { createPartitions, createTopics } from '../../protocol/topics.ts';

/**
 * How many elements a request may have on top of those for existing partitions. Produce and Fetch need few more, and new
 * topics may bring many partitions.
 */
const EXTRA_ELEMENTS: ReadonlyMap<number, number> = new Map([
  [produce.key, 3_000],
  [fetch.key, 3_000],
  [createTopics.key, 40_000],
  [createPartitions.key, 40_000],
]);

/** Records, and the assignments of a whole group, may be long. */
const MAY_BE_LONG: ReadonlySet<number> = new Set([produce.key, syncGroup.key]);

/** Returns how many elements the lists of a request may have: much more than it takes to name all that exists. */
export function elementsMax(key: number, { partitionCount }: MetadataCache): number {
  return (EXTRA_ELEMENTS.get(key) ?? REQUEST_ELEMENTS_MAX) + ELEMENTS_A_PARTITION * partitionCount;
}

/** Throws if a request without records is too long: it would name things that cannot exist. */
export function requireLength(key: number, length: number, { partitionCount }: MetadataCache): void {
  if (MAY_BE_LONG.has(key)) return;
  const max = PLAIN_REQUEST_MAX_BYTES + PLAIN_BYTES_A_PARTITION * partitionCount;
  if (length <= max) return;
  throw new MalformedMessageError(`It has ${length} bytes, and without records ${max} are allowed.`);
}

export function requireShortNames(body: Message<Fields>): void {
  for (const field of ['groupId', 'memberId', 'transactionalId']) {
    const { length = 0 } = (body[field] as string | null | undefined) ?? '';
    if (length > NAME_MAX_LENGTH)
      throw new MalformedMessageError(
        `Its ${field} has ${length} characters, and ${NAME_MAX_LENGTH} are allowed.`,
      );
  }
}
