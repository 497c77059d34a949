import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { DEFAULT_BATCH_BYTES } from '../../src/engine/common/limits.ts';
import { BatchWriter } from '../../src/engine/log/batch/record-batch-writer.ts';
import type { Producer } from '../../src/transactions/client/producer.ts';
import { RECORD_BYTES, type RoundResult } from '../measure/scenario.ts';
import { numbered } from './records.ts';

/** Sends records for some time, or until it has sent `maxRecords`. */
export type Load<Sender = Producer> = (
  producer: Sender,
  topic: string,
  durationMs: number,
  maxRecords?: number,
) => Promise<RoundResult>;

/** All that a load of batches needs of a producer. */
export interface BatchSender {
  sendBatch(topic: string, records: readonly { readonly value: Uint8Array }[]): Promise<unknown>;
}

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

const CLOCK_EVERY = 1024;

/** A closed loop: each of the callers awaits its call before it makes the next one. */
export async function callInLoops(
  callers: number,
  durationMs: number,
  callRecords: number,
  call: (caller: number) => Promise<unknown>,
  maxRecords = Number.POSITIVE_INFINITY,
  // Callers in one thread share their batches, so few are timed: that would take longer than their sends.
  sampleEvery = callRecords === 1 ? Math.min(64, callers) : 1,
): Promise<RoundResult> {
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
      // The others read the clock now and then too: with acks=0 they may never yield to a sampled caller that waits.
      if (!isSampled && acknowledged % CLOCK_EVERY !== 0) continue;
      const respondedMs = performance.now();
      if (isSampled) latenciesMs.push(respondedMs - calledMs);
      isOver = respondedMs - startedMs >= durationMs || acknowledged >= maxRecords;
    }
  };
  await Promise.all(Array.from({ length: callers }, loop));
  return { records: acknowledged, failed, elapsedMs: performance.now() - startedMs, latenciesMs };
}

function batchCall(producer: BatchSender, topic: string, records: ReturnType<typeof sampleRecords>) {
  return () => {
    for (const record of records) numbered(topic, record);
    return producer.sendBatch(topic, records);
  };
}

const BATCH_CALLERS = 64;

/** 64 callers send 512 records with each sendBatch(), or fewer large ones. */
export const batchLoad = batchesOf(RECORD_BYTES);

export function batchesOf(recordBytes: number, callers = BATCH_CALLERS): Load<BatchSender> {
  const maxBytes = CALL_RECORDS * RECORD_BYTES;
  const records = sampleRecords(Math.max(1, Math.min(CALL_RECORDS, maxBytes / recordBytes)), recordBytes);
  return (producer, topic, durationMs, maxRecords) =>
    callInLoops(callers, durationMs, records.length, batchCall(producer, topic, records), maxRecords);
}

/** Calls send() for each record, from `callers` loops. */
export function singleLoad(callers: number, recordBytes = RECORD_BYTES): Load {
  const records = sampleRecords(Math.min(callers, 512), recordBytes);
  return (producer, topic, durationMs, maxRecords) => {
    const send = (caller: number) => producer.send(topic, numbered(topic, records[caller % records.length]));
    return callInLoops(callers, durationMs, 1, send, maxRecords);
  };
}

/** A prime, so that a caller's keys do not repeat in step with the number of callers. */
const KEYS = 65_521;
const TIMED_CALLERS = 8;
let sharedKeys: readonly string[] | undefined;

/** Calls send() for each record, from `callers` loops. Random keys spread each caller's records over all partitions. */
export function keyedLoad(callers: number, recordBytes = RECORD_BYTES): Load {
  const records = sampleRecords(Math.min(callers, 512), recordBytes);
  sharedKeys ??= Array.from({ length: KEYS }, () => `key-${randomBytes(8).readBigUInt64BE()}`);
  const keys = sharedKeys;
  let sent = 0;
  return (producer, topic, durationMs, maxRecords) => {
    const send = (caller: number): Promise<unknown> => {
      const { value } = numbered(topic, records[caller % records.length]);
      return producer.send(topic, { key: keys[sent++ % KEYS], value });
    };
    return callInLoops(callers, durationMs, 1, send, maxRecords, Math.ceil(callers / TIMED_CALLERS));
  };
}

const MAX_CALLS_PER_SECOND = 5_000;

/** How many records each call of an open loop has. */
export function callRecordsAt(recordsPerSecond: number): number {
  return Math.ceil(recordsPerSecond / MAX_CALLS_PER_SECOND);
}

const MAX_BACKLOG_SHARE = 0.02;

/**
 * Under overload the backlog only grows, and latencies tell nothing but the length of the round. A load is reached if
 * the backlog was gone at some time in the last quarter, so a stall that passes counts as latency.
 */
export function hasKeptUp(latenciesMs: readonly number[], durationMs: number): boolean {
  return latenciesMs
    .slice(Math.floor(0.75 * latenciesMs.length))
    .some((ms) => ms < MAX_BACKLOG_SHARE * durationMs);
}

/** It serves one open loop at a time. */
let metronome: Worker | undefined;

/**
 * An open loop: calls fall due at even intervals, whether or not earlier ones have returned. None is left out, and
 * each latency counts from the time at which its call was due, so there is no coordinated omission. The latencies
 * are in the order of the calls.
 */
export async function callOnSchedule(
  offered: number,
  durationMs: number,
  callRecords: number,
  call: (index: number) => Promise<unknown>,
): Promise<RoundResult> {
  const intervalMs = (1000 * callRecords) / offered;
  const calls = Math.ceil(durationMs / intervalMs);
  const latenciesMs: number[] = Array(calls).fill(Number.NaN);
  const due = new Int32Array(new SharedArrayBuffer(4));
  metronome ??= new Worker(new URL('./metronome-worker.js', import.meta.url), { execArgv: [] });
  metronome.ref();
  metronome.postMessage({ due, calls, intervalMs });
  const [startNs] = await once(metronome, 'message');
  const startMs = performance.now() - Number(process.hrtime.bigint() - startNs) / 1e6;
  let [made, failed, pending] = [0, 0, 0];
  let onIdle = (): void => undefined;
  const makeCall = async (index: number): Promise<void> => {
    pending++;
    try {
      await call(index);
    } catch {
      failed += callRecords;
    }
    latenciesMs[index] = performance.now() - (startMs + index * intervalMs);
    if (--pending === 0) onIdle();
  };
  while (made < calls) {
    const { async, value } = Atomics.waitAsync(due, 0, made);
    // Responses must get their turn, even if the next call is due already.
    await (async ? value : setImmediate());
    for (const count = Atomics.load(due, 0); made < count; made++) void makeCall(made);
  }
  if (pending > 0)
    await new Promise<void>((resolve) => {
      onIdle = resolve;
    });
  const elapsedMs = Math.max(performance.now() - startMs, made * intervalMs);
  metronome.unref();
  const isReached = failed === 0 && hasKeptUp(latenciesMs, durationMs);
  return { records: made * callRecords - failed, failed, elapsedMs, latenciesMs, offered, isReached };
}

/** Offers records at this rate, in an open loop. */
export function steadyLoad(offered: number): Load<BatchSender> {
  const callRecords = callRecordsAt(offered);
  const records = sampleRecords(callRecords);
  return (producer, topic, durationMs, maxRecords = Number.POSITIVE_INFINITY) => {
    const fittingMs = Math.min(durationMs, (1000 * maxRecords) / offered);
    return callOnSchedule(offered, fittingMs, callRecords, batchCall(producer, topic, records));
  };
}
