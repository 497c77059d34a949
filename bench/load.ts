import { setImmediate } from 'node:timers/promises';
import { Sleeper } from '../native-free/sharedarraybuffer-utils/index.ts';
import { DEFAULT_BATCH_BYTES } from '../src/engine/common/limits.ts';
import { BatchWriter } from '../src/engine/log/batch/record-batch-writer.ts';
import type { Producer } from '../src/transactions/client/producer.ts';
import { RECORD_BYTES, type RoundResult } from './scenario.ts';

/** Sends records for some time: as fast as possible, or at the given rate if the load is a paced one. */
export type Load = (
  producer: Producer,
  topic: string,
  durationMs: number,
  recordsPerSecond: number,
) => Promise<RoundResult>;

/** Records with different values. */
export function sampleRecords(count: number, bytes = RECORD_BYTES): { readonly value: Uint8Array }[] {
  return Array.from({ length: count }, (_, index) => {
    const value = new Uint8Array(bytes);
    for (let at = 0; at < bytes; at++) value[at] = (index * 31 + at * 7) & 0xff;
    return { value };
  });
}

/** A finished batch of such records, of the size a producer sends by default. */
export interface TemplateBatch {
  readonly bytes: Uint8Array;
  /** The positions of the values in `bytes`. */
  readonly valuesAt: readonly number[];
  readonly values: readonly Uint8Array[];
}

export function templateBatch(): TemplateBatch {
  const writer = new BatchWriter(2 * DEFAULT_BATCH_BYTES);
  const values = sampleRecords(512).map(({ value }) => value);
  const valuesAt: number[] = [];
  while (writer.bytes < DEFAULT_BATCH_BYTES) {
    writer.tryAppend(1_700_000_000_000, null, values[valuesAt.length % values.length]);
    // A record without headers ends with its value and one byte for their count.
    valuesAt.push(writer.bytes - 1 - RECORD_BYTES);
  }
  writer.finish();
  return { bytes: writer.bytesView().slice(), valuesAt, values };
}

/** The records of one sendBatch() call, as in a program that aims at throughput. */
export const CALL_RECORDS = 512;

/** Runs `callers` loops until the time is over. Each loop awaits its call before the next one. */
export async function callInLoops(
  callers: number,
  durationMs: number,
  callRecords: number,
  call: (caller: number) => Promise<unknown>,
): Promise<RoundResult> {
  // Latencies are sampled, because reporting all of them would take longer than measuring them.
  const sampleEvery = callRecords === 1 ? Math.min(64, callers) : 1;
  const latenciesMs: number[] = [];
  let acknowledged = 0;
  let failed = 0;
  let isOver = false;
  const startedMs = performance.now();
  const loop = async (_: unknown, caller: number): Promise<void> => {
    const isSampled = caller % sampleEvery === 0;
    while (!isOver) {
      const calledMs = isSampled ? performance.now() : 0;
      try {
        await call(caller);
        acknowledged += callRecords;
      } catch {
        failed += callRecords;
        // A closed client rejects at once, so the loop must yield or it starves the event loop.
        await setImmediate();
      }
      if (!isSampled) continue;
      const respondedMs = performance.now();
      latenciesMs.push(respondedMs - calledMs);
      isOver = respondedMs - startedMs >= durationMs;
    }
  };
  await Promise.all(Array.from({ length: callers }, loop));
  return { records: acknowledged, failed, elapsedMs: performance.now() - startedMs, latenciesMs };
}

const BATCH_CALLERS = 64;

/** 64 callers send 512 records with each sendBatch(), or fewer large ones. */
export const batchLoad = batchesOf(RECORD_BYTES);

export function batchesOf(recordBytes: number, callers = BATCH_CALLERS) {
  const maxBytes = CALL_RECORDS * RECORD_BYTES;
  const records = sampleRecords(Math.max(1, Math.min(CALL_RECORDS, maxBytes / recordBytes)), recordBytes);
  return (producer: Producer, topic: string, durationMs: number): Promise<RoundResult> =>
    callInLoops(callers, durationMs, records.length, () => producer.sendBatch(topic, records));
}

/** Calls send() for each record, from `callers` loops. */
export function singleLoad(callers: number, recordBytes = RECORD_BYTES): Load {
  const records = sampleRecords(Math.min(callers, 512), recordBytes);
  return (producer, topic, durationMs) =>
    callInLoops(callers, durationMs, 1, (caller) => producer.send(topic, records[caller % records.length]));
}

const pacer = new Sleeper(new Int32Array(new SharedArrayBuffer(4)), 0);
const TICK_MS = 0.05;
/** How long the thread may block. A response waits for no longer than this. */
const MAX_PAUSE_MS = 0.5;
const MAX_PACED_CALL_RECORDS = 2_048;

/**
 * Blocks for a fraction of a millisecond, and yields. A timer's whole milliseconds would turn the load into
 * bursts.
 */
function pause(ms: number): Promise<void> {
  pacer.sleepSync(() => false, Math.min(Math.max(TICK_MS, ms), MAX_PAUSE_MS));
  return setImmediate();
}

/**
 * Calls for as many records as the rate requires, at least `callRecords` at a time, spread evenly. The load
 * does not wait for responses: `dueMs` is when the first record of the call had to be sent, even if this
 * thread was stalled then.
 */
export async function keepPace(
  durationMs: number,
  recordsPerSecond: number,
  call: (count: number, dueMs: number) => Promise<void>,
  callRecords = 1,
): Promise<void> {
  const calls: Promise<void>[] = [];
  let due = 0;
  const startedMs = performance.now();
  for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs = performance.now() - startedMs) {
    const target = Math.floor((elapsedMs * recordsPerSecond) / 1000);
    // After a stall of this thread the load catches up, in calls of limited size, to keep the rate.
    const count = Math.min(target - due, MAX_PACED_CALL_RECORDS);
    if (count >= callRecords) {
      calls.push(call(count, startedMs + (due / recordsPerSecond) * 1000));
      due += count;
    }
    await pause(((callRecords - (target - due)) / recordsPerSecond) * 1000);
  }
  await Promise.all(calls);
}

/** Sends records at a given rate, in calls of at least `callRecords` that are spread evenly. */
export async function pacedLoad(
  producer: Producer,
  topic: string,
  durationMs: number,
  recordsPerSecond: number,
  callRecords?: number,
): Promise<RoundResult> {
  const records = sampleRecords(MAX_PACED_CALL_RECORDS);
  const latenciesMs: number[] = [];
  let acknowledged = 0;
  let failed = 0;
  const startedMs = performance.now();
  const call = async (count: number, dueMs: number): Promise<void> => {
    try {
      const places = await producer.sendBatch(topic, records.slice(0, count));
      acknowledged += places.length;
    } catch {
      failed += count;
    }
    latenciesMs.push(performance.now() - dueMs);
  };
  await keepPace(durationMs, recordsPerSecond, call, callRecords);
  return { records: acknowledged, failed, elapsedMs: performance.now() - startedMs, latenciesMs };
}
