// A process that has the queue open, with the product's workers and backend on a simulated session. It may freeze or die.

import { Draining } from '../../../src/engine/client/close-deadline.ts';
import type { Session, SessionListener } from '../../../src/engine/client/session.ts';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { responseError, TidemarkError, UnrecoverableError } from '../../../src/engine/common/errors.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import { TidemarkBackend } from '../../../src/queue/backends/tidemark/backend.ts';
import type { Lease } from '../../../src/queue/client/backend.ts';
import type { Job } from '../../../src/queue/client/job.ts';
import { Telemetry } from '../../../src/queue/client/telemetry.ts';
import { QueueWorker, type WorkerContext } from '../../../src/queue/client/worker.ts';
import { EVENT_TYPES } from '../../../src/queue/core/job.ts';
import type { RequestClient } from '../../../src/rpc/broker/context.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import { newClient, QUEUE_CONFIG, TOPIC } from '../../queue/broker/test-leader.ts';
import { clockOf } from '../component-run.ts';
import type { Dice } from '../dice.ts';
import type { LossyLink } from '../lossy-link.ts';
import type { Scheduler } from '../scheduler.ts';
import { type QueueChecker, tokenOf } from './checker.ts';
import type { SimPartition } from './partition.ts';

/** A lost message breaks its connection after this time. Responses that take longer are lost too. */
const TIMEOUT_MS = 600;
const MAX_WAIT_MS = 2_000;
const MAX_BACKOFF_MS = 200;
const MAX_METADATA_DELAY_MS = 100;
const CONFIG = topicConfig(QUEUE_CONFIG);

export interface World {
  readonly scheduler: Scheduler;
  readonly partition: SimPartition;
  readonly link: LossyLink;
  readonly checker: QueueChecker;
  readonly hasSteps: boolean;
}

/** The fields of all requests and responses that the checker needs. */
interface Request {
  readonly worker?: string;
  readonly client?: string;
  readonly sequence?: number;
  readonly watcher?: string;
  readonly offset?: number;
  readonly maxWaitMs?: number;
}

interface Response {
  readonly errorCode: number;
  readonly result?: Uint8Array;
}

export class SimProcess {
  readonly backend: TidemarkBackend;
  readonly #name: string;
  readonly #world: World;
  readonly #dice: Dice;
  readonly #clock: Clock;
  readonly #client: RequestClient;
  readonly #workers = new Map<string, QueueWorker<Lease, string>>();
  readonly #listeners = new Set<SessionListener>();
  /** The partition as this process knows it. */
  #info: SimPartition['info'];
  #ids = 0;
  #isDead = false;
  #frozenUntilMs = 0;
  /** The offset from which it follows events, and how many it has got since. */
  #watched: { readonly from: number; count: number } | undefined;

  constructor(name: string, world: World, dice: Dice) {
    const clock = clockOf(world.scheduler);
    const schedule: Clock['schedule'] = (delayMs, callback) => {
      let isCancelled = false;
      const cancel = clock.schedule(delayMs, () => this.#whenAwake(() => isCancelled || callback()));
      return () => {
        isCancelled = true;
        cancel();
      };
    };
    this.#name = name;
    this.#world = world;
    this.#dice = dice;
    this.#clock = { ...clock, schedule, scheduleKeepAlive: schedule };
    this.#client = newClient(name);
    this.#info = world.partition.info;
    const ignore = (): void => undefined;
    this.backend = new TidemarkBackend(this.#newSession(), { createTopic: async () => undefined }, TOPIC, {
      settings: undefined,
      hasJsonValues: true,
      onSettingsChanged: ignore,
      onWarning: ignore,
      warnThrottled: ignore,
    });
  }

  /** How many committed events have not reached its listener yet. */
  get eventsBehind(): number {
    const watched = this.#watched;
    if (watched === undefined) return 0;
    return this.#world.checker.events.filter(({ offset }) => offset >= watched.from).length - watched.count;
  }

  listen(): void {
    const { checker } = this.#world;
    const subscription = this.backend.subscribe({
      onEvent: (type, id) => {
        const watched = this.#watched as { readonly from: number; count: number };
        const first = checker.events.findIndex(({ offset }) => offset >= watched.from);
        const expected = checker.events[first + watched.count++]?.text;
        if (expected !== `${type} ${id}`)
          checker.violate(
            'A listener gets each committed event once',
            `${type} ${id} in place of ${expected}`,
          );
      },
      onGap: () => {
        this.#watched = undefined;
      },
    });
    subscription.setTypes(EVENT_TYPES).catch(() => undefined);
  }

  addWorker(): void {
    const dice = this.#dice;
    const { checker } = this.#world;
    const size = dice.pick([undefined, undefined, 3]);
    const leaseMs = 1_000 + dice.below(1_000);
    const timeoutMs = dice.pick([1_000, 60_000]);
    let busy = 0;
    const handle = async (given: Job<Lease> | Job<Lease>[]): Promise<unknown> => {
      const jobs = [given].flat();
      if (++busy > worker.concurrency || jobs.length > (size ?? 1))
        checker.violate('A worker holds no more jobs than it has slots', id);
      const results = await this.#runHandler(id, jobs, timeoutMs);
      busy--;
      if (size !== undefined) return results;
      if (results[0] instanceof Error) throw results[0];
      return results[0];
    };
    const settings = { concurrency: 1 + dice.below(4), size, timeoutMs, name: undefined };
    const worker: QueueWorker<Lease, string> = new QueueWorker(
      this.#workerContext(leaseMs),
      handle,
      settings,
    );
    const id = `${this.#name}.${this.#ids}`;
    worker.on('completed', ({ result }) => checker.onEmitted('completed', result));
    worker.on('failed', ({ job }) => checker.onEmitted('failed', nameOf(id, job.value)));
    worker.on('stalled', ({ job }) => checker.onEmitted('stalled', nameOf(id, job.value)));
    checker.workers.set(id, { process: this.#name, leaseMs, arrivalsMs: [] });
    this.#workers.set(id, worker);
  }

  /** Changes a worker's concurrency, pauses it for a while, or closes it and starts another. */
  disturbWorker(): void {
    const dice = this.#dice;
    const [id, worker] = dice.pick([...this.#workers]);
    this.#whenAwake(() => {
      if (!this.#workers.has(id)) return;
      if (dice.percent(30)) {
        worker.concurrency = 1 + dice.below(4);
        return;
      }
      if (dice.percent(50)) {
        worker.pause();
        this.#clock.schedule(dice.below(500), () => worker.resume());
        return;
      }
      this.#workers.delete(id);
      void worker.close({ timeoutMs: dice.pick([0, 500, 30_000]) });
      this.addWorker();
    });
  }

  freeze(durationMs: number): void {
    this.#frozenUntilMs = Math.max(this.#frozenUntilMs, this.#world.scheduler.nowMs + durationMs);
  }

  /** The leader may hear of it, or notice only that the leases expire. */
  die(): void {
    const { checker, partition } = this.#world;
    this.#isDead = true;
    if (this.#dice.percent(50)) return;
    // A request that is still on its way does not make the process alive again.
    for (const [id, facts] of checker.workers)
      if (facts.process === this.#name)
        checker.workers.set(id, { ...facts, leaseMs: Number.NEGATIVE_INFINITY });
    for (const cancel of [...this.#client.waits]) cancel();
    partition.leader?.queues.onClientClosed(this.#name);
  }

  onLeaderChanged(): void {
    this.#clock.schedule(this.#dice.below(MAX_METADATA_DELAY_MS), () => {
      this.#info = this.#world.partition.info;
      for (const listener of this.#listeners) (listener as { topicsChanged(): void }).topicsChanged();
    });
  }

  #whenAwake(action: () => void): void {
    const { scheduler } = this.#world;
    if (this.#isDead) return;
    if (scheduler.nowMs >= this.#frozenUntilMs) action();
    else {
      const describe = (): string => `${this.#name} goes on`;
      scheduler.schedule(this.#frozenUntilMs - scheduler.nowMs + 0.01, 'client', describe, () =>
        this.#whenAwake(action),
      );
    }
  }

  /** The value of each job is its lease, which the checker needs to know. */
  #workerContext(leaseMs: number): WorkerContext<Lease> {
    const { backend } = this;
    const opening: Lease[] = [];
    return {
      clock: this.#clock,
      queue: TOPIC,
      backend: {
        consume: ({ run, ...options }) =>
          backend.consume({
            ...options,
            run: (leases, freeSlot) => {
              opening.push(...leases);
              run(leases, freeSlot);
            },
          }),
      },
      decode: () => opening.shift() as Lease,
      leaseMs,
      telemetry: new Telemetry(this.#clock, TOPIC, { logger: undefined, registry: undefined }, () =>
        backend.stats(),
      ),
      reportsFailures: () => true,
      onWarning: () => undefined,
      warnThrottled: () => undefined,
      draining: new Draining(),
      closeInTime: async (work) => void (await work),
      onClosed: () => undefined,
    };
  }

  /** Resolves to the result or the error of each job. It does not react to a timeout or a signal. */
  async #runHandler(worker: string, jobs: readonly Job<Lease>[], timeoutMs: number): Promise<unknown[]> {
    const dice = this.#dice;
    const { checker, partition, hasSteps } = this.#world;
    for (const job of jobs) {
      const lease = job.value;
      checker.onHandlerCalled(nameOf(worker, lease), job.id, tokenOf(lease.value), job.attempt);
      if (dice.percent(20)) void job.progress(dice.below(100));
      if (hasSteps && job.id === tokenOf(lease.value)) this.#storeStep(lease).catch(() => undefined);
    }
    const isFaulty = !partition.areFaultsOver;
    const workMs = dice.below(isFaulty && dice.percent(15) ? 2_500 : 50);
    const stopTimer = this.#clock.schedule(timeoutMs, () => {
      for (const { value } of jobs) checker.onHandlerFailed(tokenOf(value.value));
    });
    const deadlineMs = this.#clock.nowMs() + timeoutMs;
    await pause(this.#clock, workMs);
    // In a process that was frozen, both timers are overdue.
    if (this.#clock.nowMs() < deadlineMs) stopTimer();
    return jobs.map((job) => {
      const lease = job.value;
      checker.onHandlerSettled(nameOf(worker, lease));
      if (hasSteps && isFaulty && dice.percent(40)) {
        const timer = { name: 'nap', delayMs: dice.below(500) };
        lease.settle({ type: 'suspended', events: dice.below(3), timer });
      }
      if (!isFaulty || dice.percent(60)) return nameOf(worker, lease);
      if (dice.percent(20)) return job.postpone(dice.below(500));
      if (!job.signal.aborted) checker.onHandlerFailed(tokenOf(lease.value));
      if (dice.percent(25)) return new UnrecoverableError('It failed.');
      return Object.assign(new Error('It failed.'), dice.percent(30) && { retryAfterMs: dice.below(500) });
    });
  }

  async #storeStep(lease: Lease): Promise<void> {
    const { checker } = this.#world;
    const check = checker.onEntriesRead(lease.id);
    const entries = await lease.readSteps();
    check(entries);
    await lease.writeStep(`step ${entries.size}`, '{}');
    checker.onEntryStored(lease.id, `step ${entries.size}`);
  }

  #newSession(): Session {
    const topic = () => ({ topicId: 'id', config: CONFIG, partitions: [this.#info] });
    const backoffs = new Map<object, () => void>();
    const ignore = (): void => undefined;
    const session = {
      isOpen: true,
      clock: this.#clock,
      platform: {
        clock: this.#clock,
        newUuid: () => `${this.#name}.${++this.#ids}`,
        processName: () => this.#name,
      },
      deliveryTimeoutMs: this.#dice.pick([1_000, 30_000, 30_000]),
      metadata: { known: topic, find: async () => topic() },
      retries: {
        waitAfter: (_failures: number, backoff: { resume(): void }) =>
          backoffs.set(backoff, this.#clock.schedule(1 + this.#dice.below(MAX_BACKOFF_MS), backoff.resume)),
        cancel: (backoff: object) => backoffs.get(backoff)?.(),
      },
      link: (broker: number) => ({
        request: (api: Api, request: Request) => this.#request(broker, api, request),
      }),
      listen: (listener: SessionListener) => this.#listeners.add(listener),
      serves: () => true,
      topicId: () => 'id',
      ...{ requireOpen: ignore, ref: ignore, hold: ignore, release: ignore },
    };
    return session as unknown as Session;
  }

  async #request(broker: number, api: Api, request: Request): Promise<Response> {
    const { link, partition, scheduler } = this.#world;
    const { watcher, offset = -1, maxWaitMs = 0, worker = '', client = '' } = request;
    if (watcher !== undefined && offset !== -1) this.#watched ??= { from: offset, count: 0 };
    await new Promise<void>((resolve) => this.#whenAwake(resolve));
    const what = `${api.name} of ${worker || client || this.#name}`;
    const response = await link.request<Response>(
      what,
      Math.min(maxWaitMs, MAX_WAIT_MS) + TIMEOUT_MS,
      (respond) => {
        const arrivedMs = scheduler.nowMs;
        if (partition.info.leader !== broker) return;
        partition.leader?.request(api, request as never, this.#client, (served) => {
          this.#observe(request, served as unknown as Response, arrivedMs);
          respond(served as unknown as Response);
        });
      },
    );
    await new Promise<void>((resolve) => this.#whenAwake(resolve));
    if (response === undefined) throw new TidemarkError('REQUEST_TIMED_OUT', 'The connection broke.');
    return response;
  }

  #observe({ worker, client, sequence }: Request, { errorCode, result }: Response, arrivedMs: number): void {
    const { checker } = this.#world;
    if (errorCode === 0) checker.workers.get(worker ?? '')?.arrivalsMs.push(arrivedMs);
    if (client === undefined) return;
    const code = errorCode === 0 ? 'NONE' : responseError(errorCode);
    if (code === 'NONE' || code === 'JOB_NOT_FOUND' || code === 'INVALID_JOB_STATE')
      checker.onResponse(`${client} ${sequence}`, `${code} ${Buffer.from(result ?? [])}`);
  }
}

function nameOf(worker: string, lease: Lease): string {
  return `${worker} ${(lease as Lease & { number: number }).number}`;
}
