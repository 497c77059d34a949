// A consumer group under faults: members that join, leave, stall and fail, and what the group has written down about itself.

import { OFFSETS_TOPIC } from '../../src/engine/core/coordinator-partition.ts';
import { decodeShardRecord } from '../../src/groups/broker/shard-records.ts';
import { decodeAssignment } from '../../src/groups/client/protocol.ts';
import type { Client, Cluster, ConsumedRecord, Consumer } from '../../src/index.ts';
import { steadyClock } from '../engine/coordinator/environment-fixtures.ts';
import { sleep, until } from '../threads/fixtures.ts';
import type { FinalLog, GroupHistory } from './history.ts';

const GROUP = 'chaos-group';
const SESSION_MS = 600;
const MAX_OFFSETS = 1 << 20;
const STAY_MS = 4_000;

/** How often each record was handled, at its partition and offset. All threads write it, also those that are terminated. */
export type Handled = Uint8Array;

export function newHandled(partitions: number): Handled {
  return new Uint8Array(new SharedArrayBuffer(partitions * MAX_OFFSETS));
}

function consumerOf(access: Cluster | Client, topic: string): Consumer {
  const options = { sessionTimeoutMs: SESSION_MS, rebalanceTimeoutMs: 2_000, commitEveryMs: 20 };
  const consumer = access.consumer({ group: GROUP, topics: topic, ...options });
  // Faults make it give partitions up too late now and then.
  consumer.on('warning', () => undefined);
  return consumer;
}

export interface MemberOptions {
  readonly topic: string;
  readonly handled: Handled;
  readonly random: (below: number) => number;
  /** Whether it may block its thread for longer than a session. */
  readonly mayStall: boolean;
  isOver(): boolean;
  onError(error: unknown): void;
}

/** Joins the group and leaves it, again and again. */
export async function consumeRepeatedly(access: Cluster | Client, options: MemberOptions): Promise<void> {
  const { topic, handled, random, mayStall, isOver, onError } = options;
  const handle = async ({ partition, offset }: ConsumedRecord<unknown>): Promise<void> => {
    if (random(500) === 0) await sleep(random(20));
    if (random(2_000) === 0) throw new Error('The handler fails now and then.');
    if (mayStall && random(20_000) === 0)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, SESSION_MS * 2);
    Atomics.add(handled, partition * MAX_OFFSETS + offset, 1);
  };
  while (!isOver()) {
    const consumer = consumerOf(access, topic);
    const endsMs = performance.now() + random(STAY_MS);
    const leaving = setInterval(() => {
      if (isOver() || performance.now() > endsMs) void consumer.close();
    }, 20);
    try {
      if (random(2) === 0)
        await consumer.run(handle, { concurrency: 1 + random(20), attempts: 1 + random(3) });
      else for await (const record of consumer) await handle(record);
    } catch (error) {
      onError(error);
    }
    clearInterval(leaving);
    await consumer.close();
  }
}

/** The last member: it handles what the others have left, up to the ends of all partitions. */
export async function drain(
  cluster: Cluster,
  topic: string,
  handled: Handled,
  logs: readonly FinalLog[],
): Promise<void> {
  const consumer = consumerOf(cluster, topic);
  const run = consumer.run(({ partition, offset }) => {
    Atomics.add(handled, partition * MAX_OFFSETS + offset, 1);
  });
  const isAtEnd = ({ partition, hwm }: FinalLog): boolean =>
    consumer.lag.some((each) => each.partition === partition && each.offset >= hwm);
  try {
    await until('the group is at the ends of all partitions', () => logs.every(isAtEnd));
  } finally {
    await consumer.close();
    await run;
  }
}

/** What the records of __consumer_offsets say about the group, in their order. */
export async function readGroup(cluster: Cluster, handled: Handled): Promise<GroupHistory> {
  const commits: { partition: number; offset: number }[] = [];
  const generations: { generation: number; assigned: number[][] }[] = [];
  const topic = cluster.status().topics.find(({ name }) => name === OFFSETS_TOPIC);
  for (const partition of (topic?.partitions ?? []).keys()) {
    for (let offset = 0; ; ) {
      const { records, nextOffset } = await cluster.read(OFFSETS_TOPIC, { partition, offset });
      for (const { key, value } of records) {
        const record = key === null ? undefined : decodeShardRecord(key, value, steadyClock);
        if (record === undefined || record.group !== GROUP || record.value === null) continue;
        if (record.kind === 'offset') {
          commits.push({ partition: record.partition, offset: record.value.offset });
        } else if (record.kind === 'group') {
          const { generation, members } = record.value;
          const assigned = members.map(({ assignment }) =>
            assignment.length === 0 ? [] : [...decodeAssignment(assignment).values()].flat(),
          );
          generations.push({ generation, assigned });
        }
      }
      if (nextOffset === offset) break;
      offset = nextOffset;
    }
  }
  const isHandled = (partition: number, offset: number): boolean =>
    handled[partition * MAX_OFFSETS + offset] > 0;
  return { isHandled, commits, generations };
}
