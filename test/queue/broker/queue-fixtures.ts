// Workers of a queue, and brokers that run an iteration when the test says so.

import * as assert from 'uvu/assert';
import type { BrokerLink } from '../../../src/engine/client/local/broker-link.ts';
import type { TopicConfigInput } from '../../../src/engine/common/config.ts';
import { sinceEpochMs } from '../../../src/engine/common/wall-time.ts';
import { decompressAny } from '../../../src/engine/log/batch/codecs.ts';
import { BatchAttribute, batchBytes } from '../../../src/engine/log/batch/record-batch.ts';
import { readRecords } from '../../../src/engine/log/batch/record-batch-reader.ts';
import { BatchWriter } from '../../../src/engine/log/batch/record-batch-writer.ts';
import { encodeMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import { JobOutcome, listJobs, receiveJobs, settleJobs } from '../../../src/queue/protocol/queues.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../../src/rpc/protocol/schema/types.ts';
import { type Brokers, withBrokers } from '../../engine/broker/broker-fixtures.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';

const MAX_ROUNDS = 1_000;

/** Sends a request to the leader of the queue's partitions. */
export type Ask = <Q extends Fields, A extends Fields>(
  api: Api<Q, A>,
  request: Partially<Message<Q>>,
) => Promise<Message<A>>;

export interface ReceivedJob {
  readonly partition: number;
  readonly offset: number;
  readonly id: number;
  readonly attempt: number;
  readonly value: string;
}

export type Outcome = keyof typeof JobOutcome;
type ReceiveOptions = Partially<Message<typeof receiveJobs.request.fields>>;

/** A worker that does what the test says. */
export class TestWorker {
  readonly name: string;
  readonly ask: Ask;

  constructor(name: string, ask: Ask) {
    this.name = name;
    this.ask = ask;
  }

  async receive(options: ReceiveOptions = {}): Promise<ReceivedJob[]> {
    const request = { topic: 't', worker: this.name, partitions: [0], maxJobs: 100, ...options };
    const { partitions } = await this.ask(receiveJobs, request);
    for (const { errorCode } of partitions) if (errorCode !== 0) throw new Error(`error ${errorCode}`);
    return partitions.flatMap(({ partition, jobs, records }) => jobsIn(partition, jobs, records));
  }

  /** Returns the error codes. */
  async settle(
    jobs: readonly ReceivedJob[],
    outcome: Outcome,
    delayMs = 0,
    reason?: string,
  ): Promise<number[]> {
    const entries = jobs.map(({ offset, attempt }) => {
      const range = { firstOffset: offset, lastOffset: offset, attempt };
      return { ...range, outcome: JobOutcome[outcome], delayMs, reason: reason ?? null };
    });
    const partition = jobs[0]?.partition ?? 0;
    const request = { topic: 't', worker: this.name, partitions: [{ partition, jobs: entries }] };
    const { partitions } = await this.ask(settleJobs, request);
    const [{ errorCode, jobErrorCodes }] = partitions;
    return errorCode === 0 ? jobErrorCodes : [errorCode];
  }

  async list(
    state: number,
    maxJobs = 100,
  ): Promise<Message<typeof listJobs.response.fields>['partitions'][0]> {
    const partitions = [{ partition: 0, fromOffset: 0 }];
    return (await this.ask(listJobs, { topic: 't', state, maxJobs, partitions })).partitions[0];
  }

  async find(id: number): Promise<Message<typeof listJobs.response.fields>['partitions'][0]> {
    return (await this.ask(listJobs, { topic: 't', partitions: [{ partition: 0, id }] })).partitions[0];
  }
}

/** The jobs that a response gives to the worker, in the order of the response. */
export function jobsIn(
  partition: number,
  ranges: readonly { firstOffset: number; lastOffset: number; firstId: number; attempt: number }[],
  records: Uint8Array | null,
): ReceivedJob[] {
  const values = new Map<number, string>();
  const bytes = records ?? new Uint8Array(0);
  for (let at = 0; at < bytes.length; at += batchBytes(bytes, at)) {
    const visit = (offset: number, _timestamp: number, _key: Buffer | null, value: Buffer | null): void => {
      values.set(offset, String(value));
    };
    readRecords(bytes, at, bytes.length, visit, { decompress: decompressAny });
  }
  return ranges.flatMap(({ firstOffset, lastOffset, firstId, attempt }) =>
    Array.from({ length: lastOffset - firstOffset + 1 }, (_, n) => {
      const offset = firstOffset + n;
      const value = values.get(offset);
      if (value === undefined) throw new Error(`the response lacks the record at offset ${offset}`);
      return { partition, offset, id: firstId + n, attempt, value };
    }),
  );
}

/** Sends requests from a thread of the process, and lets the brokers run iterations until the response is there. */
function askThrough(brokers: Brokers, link: BrokerLink): Ask {
  return async (api, request) => {
    const pending = link.request(api, request, { timeoutMs: 10_000 });
    let hasResponse = false;
    const note = (): void => {
      hasResponse = true;
    };
    pending.then(note, note);
    for (let rounds = 0; rounds < MAX_ROUNDS && !hasResponse; rounds++) {
      await brokers.settle();
      link.pump();
    }
    if (!hasResponse) throw new Error(`${api.name} has no response`);
    return pending;
  };
}

export interface SentJob {
  readonly value: string;
  readonly key?: string;
  readonly delayMs?: number;
  readonly priority?: number;
  readonly attempts?: number;
}

export class Stage {
  readonly brokers: Brokers;
  readonly clock: FakeClock;
  #clients = 0;

  constructor(brokers: Brokers, clock: FakeClock) {
    this.brokers = brokers;
    this.clock = clock;
  }

  worker(name = `w${this.#clients + 1}`): TestWorker {
    return new TestWorker(name, askThrough(this.brokers, this.brokers.connect(1, ++this.#clients)));
  }

  /** In one batch, which belongs to the transaction of a producer if there is one. */
  async send(
    jobs: readonly (SentJob | string)[],
    partition = 0,
    codec = 0,
    transaction?: readonly [producerId: number, sequence: number],
  ): Promise<void> {
    const writer = new BatchWriter(1 << 20);
    if (transaction !== undefined) {
      writer.setAttributes(BatchAttribute.TRANSACTIONAL);
      writer.setProducer(transaction[0], 0, transaction[1]);
    }
    for (const each of jobs) {
      const {
        value,
        key = null,
        delayMs,
        priority,
        attempts,
      } = typeof each === 'string' ? ({ value: each } as SentJob) : each;
      const headers: Record<string, string> = {};
      if (delayMs !== undefined) headers['tidemark-delay-ms'] = String(delayMs);
      if (priority !== undefined) headers['tidemark-priority'] = String(priority);
      if (attempts !== undefined) headers['tidemark-max-attempts'] = String(attempts);
      writer.tryAppend(sinceEpochMs(this.clock.wallClock()), key, value, headers);
    }
    if (codec > 0) writer.compress(codec);
    writer.finish();
    const link = this.brokers.connect(1, ++this.#clients);
    await new Promise<void>((settle, fail) => {
      const batch = {
        partitionId: partition,
        epoch: 3,
        acks: -1,
        timeoutMs: 1_000,
        bytes: writer.bytesView(),
      };
      link.produce({ ...batch, sent: () => undefined, settle: () => settle(), fail });
      void this.brokers.settle().then(() => link.pump());
    });
  }

  async endTransaction(producerId: number, isCommit: boolean): Promise<void> {
    const end = { isCommit, coordinatorEpoch: 0 };
    const marker = encodeMarker(producerId, 0, end, this.clock.wallClock());
    this.brokers.get(1).appendOwn(this.brokers.replica(1, 0), marker, (error) => assert.is(error, 'NONE'));
    await this.brokers.settle();
  }
}

/** The first broker leads the partition in a new epoch, so it loads the queue again. */
export function leadAnew({ brokers }: Stage): void {
  const { info } = brokers.replica(1, 0);
  const { leo, lastEpoch } = brokers.replica(2, 0).log;
  const next = { ...info, epoch: info.epoch + 1 };
  brokers.get(1).lead([{ info: next, followers: [{ leo, lastEpoch }] }]);
  void brokers.get(2).applyLeaderAndIsr([next]);
}

/** Two brokers with a partition; the first leads it. */
export function withQueue(
  run: (stage: Stage) => Promise<void>,
  config: TopicConfigInput = {},
): Promise<void> {
  const clock = new FakeClock();
  return withBrokers({ clock }, async (brokers) => {
    brokers.addPartition({ 'cleanup.policy': 'queue', ...config });
    await run(new Stage(brokers, clock));
  });
}

export const values = (jobs: readonly ReceivedJob[]): string[] => jobs.map(({ value }) => value);
