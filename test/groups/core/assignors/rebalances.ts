import { readFileSync } from 'node:fs';
import { decodeAssignment, decodeSubscription } from '../../../../src/groups/client/protocol.ts';
import type { Subscriber, TopicPartitions } from '../../../../src/groups/core/assignors/assignor.ts';

interface Vector {
  readonly group: string;
  readonly assignor: string;
  readonly generation: number;
  readonly partitions: Readonly<Record<string, number>>;
  readonly members: readonly { id: string; instanceId: string | null; metadata: string }[];
  readonly assignments: Readonly<Record<string, string>>;
}

/** A rebalance whose leader was another client. */
export interface Rebalance {
  readonly name: string;
  readonly partitionCounts: ReadonlyMap<string, number>;
  readonly members: readonly Subscriber[];
  /** What the leader gave to each member. */
  readonly expected: ReadonlyMap<string, TopicPartitions>;
}

interface Vectors {
  readonly versions: readonly { version: number; subscription: string; assignment: string }[];
  readonly rebalances: readonly Vector[];
}

/** test/vectors/consumer-protocol/README.md explains the files. */
export function readVectors(file: string): Vectors {
  const url = new URL(`../../../../../test/vectors/consumer-protocol/${file}`, import.meta.url);
  return JSON.parse(readFileSync(url, 'utf8'));
}

export function rebalancesOf(file: string, assignor: string): Rebalance[] {
  const vectors = readVectors(file).rebalances.filter((each) => each.assignor === assignor);
  return vectors.map(({ group, generation, partitions, members, assignments }) => ({
    name: `${group}, generation ${generation}`,
    partitionCounts: new Map(Object.entries(partitions)),
    members: members.map((each) =>
      decodeSubscription(assignor, { ...each, metadata: Buffer.from(each.metadata, 'base64') }),
    ),
    expected: new Map(
      members.map(({ id }) => [id, decodeAssignment(Buffer.from(assignments[id] ?? '', 'base64'))]),
    ),
  }));
}

/** Each member's partitions as sorted names, such as orders-0. */
export function namesOf(assignments: ReadonlyMap<string, TopicPartitions>): Record<string, string[]> {
  return Object.fromEntries([...assignments].map(([member, partitions]) => [member, names(partitions)]));
}

export function names(partitions: TopicPartitions): string[] {
  return [...partitions].flatMap(([topic, numbers]) => numbers.map((number) => `${topic}-${number}`)).sort();
}
