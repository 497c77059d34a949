// Turns what Kafka's verifiable clients print into histories for the checker of the chaos tests.
import { type Anomaly, check } from '../chaos/checker.ts';
import {
  type Acknowledgement,
  type FinalLog,
  type History,
  nameOf,
  type Poll,
  valueNumbered,
  writerOf,
} from '../chaos/history.ts';

interface PrintedRecord {
  readonly value: string;
  readonly partition: number;
  readonly offset: number;
}

/** The lines of JSON that the checks use. The tools print others too. */
export type ToolEvent = { readonly timestamp: number } & (
  | ({ readonly name: 'producer_send_success' | 'record_data' } & PrintedRecord)
  | { readonly name: 'producer_send_error'; readonly value: string }
  | { readonly name: 'partitions_assigned'; readonly partitions: readonly { readonly partition: number }[] }
  | {
      readonly name: 'offsets_committed';
      readonly success: boolean;
      readonly offsets: readonly { readonly partition: number; readonly offset: number }[];
    }
);

export interface ConsumedTopic {
  /** The events of each member of the one group that has read the topic to its end. */
  readonly consumers: readonly (readonly ToolEvent[])[];
  readonly logs: readonly FinalLog[];
}

export interface ToolHistory {
  /** The events of the idempotent producers that wrote the input. Each has its own --value-prefix. */
  readonly produced: readonly ToolEvent[];
  readonly input: ConsumedTopic;
  /** The copiers have committed the end of the input, and wrote each record to the partition of the same number. */
  readonly copy: ConsumedTopic;
}

export interface ToolAnomaly extends Anomaly {
  readonly topic: 'input' | 'copy';
}

/** VerifiableProducer writes its prefix, a dot, and a count from 0. */
export function parseValue(text: string): number {
  const [writer, n] = text.split('.').map(Number);
  return valueNumbered(writer, n);
}

export function checkTools({ produced, input, copy }: ToolHistory): ToolAnomaly[] {
  const begun = new Map<number, number>();
  const acknowledged: Acknowledgement[] = [];
  for (const event of produced) {
    // A send that has failed may still be in the log.
    if (event.name !== 'producer_send_success' && event.name !== 'producer_send_error') continue;
    const value = parseValue(event.value);
    const writer = writerOf(value);
    begun.set(writer, Math.max(begun.get(writer) ?? 0, value - valueNumbered(writer, 0) + 1));
    if (event.name === 'producer_send_success')
      acknowledged.push({ value, partition: event.partition, offset: event.offset });
  }
  const writers = [...begun.keys()].map((id) => ({ id, acks: 'all', isIdempotent: true }) as const);
  const ofInput = check({ writers, begun, acknowledged, ...readsOf(input) });
  const ofCopy = check({ writers, begun, acknowledged: [], ...readsOf(copy) });
  const uncopied = lost(input.logs, copy.logs, 'has no copy, although its offset was committed');
  const onlyCopied = lost(copy.logs, input.logs, 'was copied, but is not in the input');
  return [
    ...[...ofInput, ...onlyCopied].map((anomaly) => ({ ...anomaly, topic: 'input' as const })),
    ...[...ofCopy, ...uncopied].map((anomaly) => ({ ...anomaly, topic: 'copy' as const })),
  ];
}

/** The records of `logs` that the same partition of `others` lacks. */
function lost(logs: readonly FinalLog[], others: readonly FinalLog[], problem: string): Anomaly[] {
  return logs.flatMap(({ partition, values }) => {
    const there = new Set(others.find((each) => each.partition === partition)?.values);
    return values
      .filter((value) => !there.has(value))
      .map((value): Anomaly => {
        const message = `${nameOf(value)} of partition ${partition} ${problem}`;
        return { kind: 'lost-write', partition, message };
      });
  });
}

/** Each record counts as a poll of its own, which must continue where the consumer was. */
function readsOf({ consumers, logs }: ConsumedTopic): Pick<History, 'polls' | 'logs' | 'group'> {
  const events = consumers.flat();
  const polls: Poll[] = [];
  for (const [n, own] of consumers.entries()) {
    const assignments = new Map<number, { readonly committed: number; next?: number }>();
    for (const event of own) {
      if (event.name === 'partitions_assigned')
        for (const { partition } of event.partitions)
          assignments.set(partition, { committed: committedBefore(events, partition, event.timestamp) });
      if (event.name !== 'record_data') continue;
      const { partition, offset, value } = event;
      const assignment = assignments.get(partition);
      if (assignment === undefined) throw new Error(`consumer ${n} read partition ${partition} unassigned`);
      // The first record may lie beyond the last successful commit, because one that has failed may still apply.
      const from = assignment.next ?? Math.max(assignment.committed, offset);
      const next = offset + 1;
      assignment.next = next;
      polls.push({
        reader: `consumer ${n}`,
        partition,
        from,
        next,
        offsets: [offset],
        values: [parseValue(value)],
      });
    }
  }
  const handled = new Set(polls.map(({ partition, offsets }) => `${partition} ${offsets[0]}`));
  const isHandled = (partition: number, offset: number): boolean => handled.has(`${partition} ${offset}`);
  return { polls, logs, group: { isHandled, commits: [], generations: [] } };
}

/** The highest offset whose commit had succeeded before this time. All tools read the same clock. */
function committedBefore(events: readonly ToolEvent[], partition: number, timestamp: number): number {
  let highest = 0;
  for (const event of events) {
    if (event.name !== 'offsets_committed' || !event.success || event.timestamp >= timestamp) continue;
    for (const each of event.offsets)
      if (each.partition === partition) highest = Math.max(highest, each.offset);
  }
  return highest;
}
