// A queue on a single broker that commits at once, on a simulated clock.

import type { BrokerServices } from '../../../src/engine/broker/broker-services.ts';
import type { TopicConfigInput } from '../../../src/engine/common/config.ts';
import { responseError } from '../../../src/engine/common/errors.ts';
import { SteadyClock, wallTime } from '../../../src/engine/common/wall-time.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { Slice } from '../../../src/queue/broker/task-runner.ts';
import { Decoder, Encoder, encodeBody, writeNewJob } from '../../../src/queue/core/codec.ts';
import { DEFAULT_JOB_OPTIONS, newJob, type SendOptions } from '../../../src/queue/core/job-options.ts';
import {
  alterQueue,
  decodeJson,
  encodeJson,
  type Queries,
  type Report,
  readQueue,
  sendJobs,
  settleJobs,
  writeReport,
} from '../../../src/queue/protocol/requests.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../../src/rpc/protocol/schema/types.ts';
import { clockOf } from '../../sim/component-run.ts';
import { Scheduler } from '../../sim/scheduler.ts';
import { EMPTY_LOG, type LogCopy, newClient, TestLeader, TOPIC, withLostBit } from './test-leader.ts';

export const JOIN = { process: 'p', concurrency: 1, leaseMs: 1e9, batchSize: 1, nextLease: 0, held: [] };

export function encodeJob(id: string, value: string, options: SendOptions = {}): Buffer {
  const body = encodeBody({ sentAt: 1, trace: undefined, value });
  return writeNewJob(new Encoder(), newJob({ id, ...options }, DEFAULT_JOB_OPTIONS, String), body).written;
}

export function stepReport(name: string, content = `{"result":"of ${name}"}`): Report {
  return { type: 'step', name: `step ${name}`, content, child: undefined };
}

/** A step that sends a child with this id to the peer. */
export function callReport(id: string, topicId = 'first', options: SendOptions = {}): Report {
  const job = newJob({ id }, DEFAULT_JOB_OPTIONS, String);
  const child = { to: { queue: TOPIC, topicId }, job, encoded: encodeJob(id, `value of ${id}`, options) };
  return { type: 'step', name: `step ${id}`, content: '{}', child };
}

export function codeOf(response: { readonly errorCode: number } | undefined): string {
  if (response === undefined) return 'waiting';
  return response.errorCode === 0 ? 'NONE' : responseError(response.errorCode);
}

export interface Slicing {
  startSlice(): Slice;
  /** Runs one iteration of the broker loop, or serves one request. */
  iterate(work: () => void): void;
}

export class ServedQueue {
  leader: TestLeader;
  /** What has made the leader drop its state. */
  readonly errors: unknown[] = [];
  /** Every topic name leads to this queue. Without it, no topic exists. */
  peer: ServedQueue | undefined;
  topicId = 'first';
  /**
   * The commands that this queue has sent to its peer, and the names that it has used. They are lost while `isIsolated`
   * is set.
   */
  readonly sent: Uint8Array[] = [];
  readonly sentTo: string[] = [];
  isIsolated = false;
  /** While this is set, the responses of the peer wait. */
  holdsResponses = false;
  readonly #scheduler = new Scheduler(undefined);
  readonly #clock = {
    ...clockOf(this.#scheduler),
    nowMs: () => this.#scheduler.nowMs + this.#suspendedMs,
    wallClock: () => wallTime(Date.UTC(2027, 0, 1) + this.#aheadMs + Math.round(this.#scheduler.nowMs)),
  };
  #aheadMs = 0;
  #suspendedMs = 0;
  readonly #config: TopicConfigInput;
  readonly #slicing: Slicing | undefined;
  #sequence = 0;
  #eligible: readonly number[] = [];

  constructor(config: TopicConfigInput = {}, slicing?: Slicing) {
    this.#slicing = slicing;
    this.#config = config;
    this.leader = this.#lead(EMPTY_LOG, 0);
  }

  pass(durationMs: number): Promise<void> {
    return this.#scheduler.run(this.#scheduler.nowMs + durationMs);
  }

  /** Lets time pass in which the broker does not run. */
  suspend(durationMs: number): void {
    this.#suspendedMs += durationMs;
    this.#aheadMs += durationMs;
  }

  /** Sets the wall clock forward, and ticks as the broker does. */
  stepClock(durationMs: number): void {
    this.#aheadMs += durationMs;
    this.leader.queues.broker.steadyClock.tick();
    this.leader.queues.tick();
  }

  /** Starts the broker again. With `target`, a bit is lost at this distance from the last occurrence of that text. */
  restart(target?: string, distance = 0): void {
    const copy = this.leader.copy();
    if (target !== undefined) {
      const batch = copy.batches.findLast((bytes) => Buffer.from(bytes).includes(target)) as Uint8Array;
      batch.set(withLostBit(batch, Buffer.from(batch).lastIndexOf(target) + distance));
    }
    this.restartWith(copy);
  }

  restartWith(copy: LogCopy, epoch = this.leader.replica.info.epoch + 1): void {
    const { info } = this.leader.replica;
    this.leader.resign({ ...info, leader: -1 });
    this.leader = this.#lead(copy, epoch);
  }

  /** Starts the broker again, with too few replicas in sync for this long. */
  async restartWithoutMinIsr(durationMs: number): Promise<void> {
    this.#eligible = [2];
    this.restart();
    await this.pass(durationMs);
    this.#eligible = [];
    this.leader.replica.update({ ...this.leader.replica.info, eligible: [] });
  }

  /** Whether any segment contains this text. */
  isOnDisk(text: string): boolean {
    return this.leader.copy(0).batches.some((batch) => Buffer.from(batch).includes(text));
  }

  /** Returns undefined if the request waits. */
  ask<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
  ): Message<A> | undefined {
    let response: Message<A> | undefined;
    const { leader } = this;
    const respond = (served: Message<A>): void => {
      response = served;
    };
    this.#iterate(() => leader.request(api, { topic: TOPIC, ...request }, newClient('client'), respond));
    leader.commit(leader.log.leo);
    while (this.#slicing !== undefined && response === undefined && leader.queues.hasWork()) {
      this.#iterate(() => leader.queues.serve());
      leader.commit(leader.log.leo);
    }
    return response;
  }

  /** The fields that make a change a new one. */
  get once() {
    return { client: 'c', sequence: ++this.#sequence };
  }

  send(id: string, value = '', options: SendOptions = {}): void {
    requireSuccess(this.ask(sendJobs, { ...this.once, jobs: encodeJob(id, value, options) }));
  }

  command(command: object): unknown {
    return decodeJson(
      requireSuccess(this.ask(alterQueue, { ...this.once, command: encodeJson(command) })).result,
    );
  }

  query<Type extends keyof Queries>(type: Type, fields: Queries[Type][0]): Queries[Type][1] {
    return decodeJson(requireSuccess(this.ask(readQueue, { query: encodeJson({ type, ...fields }) })).result);
  }

  /** Returns the id and the state of each job, and the code of each of its errors. */
  describe(): string[] {
    const query = encodeJson({ type: 'list', filter: {}, after: 0, limit: 1_000 });
    // The first list fails the jobs whose corruption it finds.
    this.ask(readQueue, { query });
    const { result, data } = requireSuccess(this.ask(readQueue, { query }));
    const contents = new Decoder(data);
    return decodeJson<Queries['list'][1]>(result).jobs.map(({ id, state, parts }) => {
      contents.data();
      const codes = parts.map(() => JSON.parse(contents.text() ?? '{"code":"corrupt"}').code ?? '');
      return [id, state, ...codes].join(' ').trim();
    });
  }

  /** Lets a new worker complete up to `slots` jobs and leave. Returns their ids. */
  work(slots = 1_000, result = '1'): string[] {
    const worker = `w${++this.#sequence}`;
    const { jobs } = requireSuccess(this.ask(settleJobs, { worker, join: encodeJson(JOIN), slots }));
    const [reports, ids] = [new Encoder(), [] as string[]];
    for (const leased = new Decoder(jobs); leased.hasMore; ) {
      const [lease, , id] = [leased.number(), leased.number(), leased.text()];
      for (const _ of ['key', 'options', 'body']) leased.data();
      for (const _ of ['wait', 'entries']) leased.number();
      ids.push(id as string);
      writeReport(reports, lease, { type: 'completed', result }, false);
    }
    requireSuccess(this.ask(settleJobs, { worker, reports: reports.written, isLeaving: true }));
    return ids;
  }

  /** Lets a new worker take a job, make these reports and leave. */
  run(...reports: Report[]): void {
    const worker = `w${++this.#sequence}`;
    const { jobs } = requireSuccess(this.ask(settleJobs, { worker, join: encodeJson(JOIN), slots: 1 }));
    const [lease, encoder] = [new Decoder(jobs).number(), new Encoder()];
    for (const report of reports) writeReport(encoder, lease, report, false);
    requireSuccess(this.ask(settleJobs, { worker, reports: encoder.written, isLeaving: true }));
  }

  /** Returns a job's steps and events by name. Corrupt ones are undefined. */
  entries(id: string): Record<string, string | undefined> {
    const query = encodeJson({ type: 'entries', id, after: '' });
    const { result, data } = requireSuccess(this.ask(readQueue, { query }));
    const contents = new Decoder(data);
    return Object.fromEntries(
      decodeJson<Queries['entries'][1]>(result).names.map((name) => [name, contents.text()]),
    );
  }

  #iterate(work: () => void): void {
    if (this.#slicing === undefined) work();
    else this.#slicing.iterate(work);
  }

  get #peers() {
    const find = async () => {
      const replica = this.peer?.leader.replica;
      return replica && { topicId: this.peer?.topicId, config: replica.config, partitions: [replica.info] };
    };
    const request = async (
      _peer: number,
      _api: unknown,
      { topic, command }: { topic: string; command: Uint8Array },
    ) => {
      this.sent.push(command);
      this.sentTo.push(topic);
      const leader = this.isIsolated ? undefined : this.peer?.leader;
      const response = await (leader &&
        new Promise((resolve) => {
          this.#iterate(() =>
            leader.request(alterQueue, { topic: TOPIC, command }, newClient('peer'), resolve),
          );
          leader.commit(leader.log.leo);
        }));
      while (this.holdsResponses) await pause(this.#clock, 100);
      return response;
    };
    const peers = { metadata: async () => ({ find }), peerMessages: { request } };
    return peers as unknown as Pick<BrokerServices, 'metadata' | 'peerMessages'>;
  }

  #lead(copy: LogCopy, epoch: number): TestLeader {
    const clock = this.#clock;
    let isIterationDue = false;
    const serve = (): void => {
      isIterationDue = false;
      this.#iterate(() => leader.queues.serve());
    };
    const leader: TestLeader = new TestLeader({
      clock,
      steadyClock: new SteadyClock(clock),
      info: {
        id: 0,
        topic: TOPIC,
        partition: 0,
        replicas: [1],
        isr: [1],
        leader: 1,
        epoch,
        eligible: this.#eligible,
      },
      config: { 'min.insync.replicas': 1, ...this.#config },
      copy,
      peers: this.#peers,
      onAppend: () => clock.schedule(0, () => leader.commit(leader.log.leo)),
      startSlice: this.#slicing?.startSlice,
      onWake: () => {
        if (!isIterationDue) clock.schedule(0, serve);
        isIterationDue = true;
      },
      onError: (error) => this.errors.push(error),
    });
    for (leader.queues.tick(); leader.queues.hasWork(); ) this.#iterate(() => leader.queues.serve());
    return leader;
  }
}

function requireSuccess<T extends { errorCode: number; errorMessage: string | null }>(
  response: T | undefined,
): T {
  if (response?.errorCode === 0) return response;
  throw new Error(`${codeOf(response)}: ${response?.errorMessage}`);
}
