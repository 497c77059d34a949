// Each anomaly must be found in a doctored history of Kafka's verifiable clients, and none in a correct one.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { FinalLog } from '../chaos/history.ts';
import {
  type ConsumedTopic,
  checkTools,
  parseValue,
  type ToolEvent,
  type ToolHistory,
} from './verifiable-history.ts';

const [A, B, C] = ['1.0', '2.0', '1.1'];

function acked(value: string, offset: number): ToolEvent {
  return { timestamp: 0, name: 'producer_send_success', value, partition: 0, offset };
}

function assigned(timestamp = 0): ToolEvent {
  return { timestamp, name: 'partitions_assigned', partitions: [{ partition: 0 }] };
}

function read(value: string, offset: number): ToolEvent {
  return { timestamp: 0, name: 'record_data', value, partition: 0, offset };
}

function committed(offset: number, timestamp: number, success = true): ToolEvent {
  return { timestamp, name: 'offsets_committed', success, offsets: [{ partition: 0, offset }] };
}

/** A topic with one partition, which one consumer has read correctly. */
function topic(values: readonly string[], changes: Partial<FinalLog> = {}): ConsumedTopic {
  const { offsets = [...values.keys()] } = changes;
  return {
    consumers: [[assigned(), ...values.map((value, n) => read(value, offsets[n]))]],
    logs: [
      { partition: 0, offsets, values: values.map(parseValue), hwm: Math.max(...offsets) + 1, ...changes },
    ],
  };
}

const input = topic([A, B, C]);
/** The first copy of B was aborted. Markers take the other offsets. */
const copy = topic([A, B, C], { offsets: [0, 4, 5], aborted: [2], hwm: 7 });

function found(changes: Partial<ToolHistory>): string[] {
  const produced = [acked(A, 0), acked(B, 1), acked(C, 2)];
  const anomalies = checkTools({ produced, input, copy, ...changes });
  return [...new Set(anomalies.map(({ topic, kind }) => `${topic}: ${kind}`))];
}

function foundInReads(...consumers: ToolEvent[][]): string[] {
  return found({ input: { ...input, consumers } });
}

test('a correct history has no anomaly', () => {
  assert.equal(found({}), []);
});

test('a send that has failed may be in the log or not', () => {
  const failed: ToolEvent = { timestamp: 0, name: 'producer_send_error', value: C };
  const produced = [acked(A, 0), acked(B, 1), failed];
  assert.equal(found({ produced }), []);
  assert.equal(found({ produced, input: topic([A, B]), copy: topic([A, B]) }), []);
  assert.equal(found({ produced: produced.slice(0, 2) }), ['input: phantom', 'copy: phantom']);
});

test('an acknowledged record that is not in the log is lost', () => {
  assert.equal(found({ input: topic([A, C], { offsets: [0, 2] }), copy: topic([A, C]) }), [
    'input: lost-write',
  ]);
  assert.equal(found({ input: topic([A, B]), copy: topic([A, B]) }), ['input: unseen']);
});

test('a record without a copy is lost, and so is the original of a copy', () => {
  assert.equal(found({ copy: topic([A, C]) }), ['copy: lost-write']);
  const produced: ToolEvent[] = [
    acked(A, 0),
    acked(B, 1),
    { timestamp: 0, name: 'producer_send_error', value: C },
  ];
  assert.equal(found({ produced, input: topic([A, B]) }), ['input: lost-write']);
});

test('a record that was written or copied twice is a duplicate', () => {
  assert.equal(found({ input: topic([A, B, C, C]) }), ['input: duplicate']);
  assert.equal(found({ copy: topic([A, B, B, C]) }), ['copy: duplicate']);
});

test('a producer or consumer that saw a record at another offset is inconsistent', () => {
  assert.equal(found({ produced: [acked(A, 1), acked(B, 0), acked(C, 2)] }), ['input: inconsistent-offset']);
  assert.equal(foundInReads([assigned(), read(B, 0), read(A, 1), read(C, 2)]), [
    'input: inconsistent-offset',
  ]);
});

test('a record of an aborted transaction that a consumer got is an aborted read', () => {
  const consumers = [[assigned(), read(A, 0), read(B, 2), read(B, 4), read(C, 5)]];
  assert.equal(found({ copy: { ...copy, consumers } }), ['copy: aborted-read']);
});

test('a consumer must not pass a record, even if another one gets it', () => {
  assert.equal(foundInReads([assigned(), read(A, 0), read(C, 2)], [assigned(), read(B, 1)]), [
    'input: skipped',
  ]);
});

test('a group must not pass a record when it rebalances, or stop before the end', () => {
  assert.equal(foundInReads([assigned(), read(A, 0)], [assigned(), read(C, 2)]), ['input: unhandled']);
  assert.equal(foundInReads([assigned(), read(A, 0), read(B, 1)]), ['input: unhandled']);
});

test('a consumer may go back only when it gets the partition again', () => {
  const [before, after] = [
    [assigned(), read(A, 0), read(B, 1)],
    [read(B, 1), read(C, 2)],
  ];
  assert.equal(foundInReads([...before, ...after]), ['input: non-monotonic-poll']);
  assert.equal(foundInReads([...before, assigned(), ...after]), []);
});

test('a consumer must not resume before an offset that was committed before its assignment', () => {
  const foundAfter = (commit: ToolEvent): string[] =>
    foundInReads([assigned(), read(A, 0), read(B, 1), commit], [assigned(10), read(B, 1), read(C, 2)]);
  assert.equal(foundAfter(committed(2, 9)), ['input: non-monotonic-poll']);
  assert.equal(foundAfter(committed(2, 9, false)), []);
  assert.equal(foundAfter(committed(2, 11)), []);
});

test("a copy must keep the order of each producer's records", () => {
  assert.equal(found({ copy: topic([C, B, A]) }), ['copy: reordered']);
});

test.run();
