// A mixed workload, and what the cluster has promised it.
import { AdminRequests } from '../../../src/cluster/admin-requests.ts';
import type { TopicConfigInput } from '../../../src/engine/common/config.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { OFFSETS_TOPIC, TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import { alterQueue, encodeJson, sendJobs } from '../../../src/queue/protocol/requests.ts';
import { encodeJob } from '../../queue/broker/served-queue.ts';
import type { Dice } from '../dice.ts';
import type { Contents } from './contents.ts';
import { COORDINATOR, KINDS, OUTPUT, type ProducerKind, TARGETS } from './producer.ts';
import { Fenced, type Session } from './session.ts';
import { Transactions } from './transactions.ts';

/** What was acknowledged longer ago than this survives a power failure. */
const MAX_LOSS_MS = 2_000;
const FILLER = 'x'.repeat(3_000);
const KEYS = 40;
const DELAYED = { delayMs: 3_600_000 };

const TOPICS: Readonly<Record<string, TopicConfigInput>> = {
  log: {},
  retained: { 'retention.bytes': 10_000 },
  compacted: { 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': 0.01 },
  queue: { 'cleanup.policy': 'queue' },
  moved: {},
};

export interface Promised {
  /** A power failure must keep the promise from this time on. */
  dueMs: number;
  readonly topic: string;
  readonly what: string;
  isKept(contents: Contents): boolean;
}

interface WorkloadOptions {
  /** A workload that is not mixed has only transactions. */
  readonly isMixed: boolean;
  readonly hasTcpProducers: boolean;
}

export class Workload {
  readonly promises: Promised[] = [];
  readonly producers: readonly ProducerKind[];
  transactions = new Transactions();
  readonly #dice: Dice;
  readonly #isMixed: boolean;
  /** The mean pause between a producer's transactions. It is longer in the busiest workload, to keep the run short. */
  readonly #transactionPauseMs: number;
  /** The highest offset up to which records of 'log' may have been deleted. */
  #deletedTo = 0;
  #count = 0;

  constructor(dice: Dice, { isMixed, hasTcpProducers }: WorkloadOptions) {
    this.#dice = dice;
    this.#isMixed = isMixed;
    const overTcp = hasTcpProducers ? [KINDS.kafkaJs, dice.pick([KINDS.tidemark, KINDS.java])] : [];
    this.producers = [KINDS.inProcess, ...overTcp];
    this.#transactionPauseMs = isMixed && hasTcpProducers ? 200 : 20;
  }

  onPowerFailure(nowMs: number): void {
    this.#withdraw(nowMs);
    this.transactions = this.transactions.afterPowerFailure(nowMs, this.#dice);
  }

  /** Withdraws the promises that a power failure at this time need not keep. */
  #withdraw(nowMs: number, topic?: string): void {
    for (const promise of this.promises)
      if (promise.dueMs > nowMs && promise.topic === (topic ?? promise.topic))
        promise.dueMs = Number.POSITIVE_INFINITY;
  }

  /** Runs until the process ends. */
  async run(session: Session): Promise<void> {
    const topics = { ...(this.#isMixed && TOPICS), [OUTPUT]: {} };
    for (const [topic, config] of Object.entries(topics)) await this.#create(session, topic, config);
    await session.coordinator.provisioner.getOrCreate(OFFSETS_TOPIC);
    await session.coordinator.provisioner.getOrCreate(TRANSACTIONS_TOPIC);
    const every = async (meanMs: number, act: () => Promise<unknown>): Promise<void> => {
      for (; ; await session.pause(this.#dice.waitMs(meanMs))) await act().catch(ignoreRejection);
    };
    for (const kind of this.producers)
      void every(this.#transactionPauseMs, () => this.#transact(session, kind));
    if (!this.#isMixed) return;
    void every(100, () => this.#append(session, 'log'));
    void every(60, () => this.#append(session, 'retained'));
    void every(150, () => this.#append(session, 'moved'));
    void every(60, () => this.#update(session));
    void every(50, () => this.#sendJob(session));
    void every(1_500, () => this.#deleteRecords(session));
    void every(700, () => this.#recreate(session));
    if (session.world.ids.length === 1) return;
    void every(1_500, () => this.#move(session));
    void every(2_500, () => this.#killBroker(session));
  }

  #promise(
    { world }: Session,
    topic: string,
    what: string,
    isKept: Promised['isKept'],
    afterMs = MAX_LOSS_MS,
  ): void {
    const dueMs = world.nowMs + (world.plan.durability === 'fsync' ? 0 : afterMs);
    this.promises.push({ dueMs, topic, what, isKept });
  }

  async #create({ coordinator, world }: Session, topic: string, config: TopicConfigInput): Promise<void> {
    if (coordinator.topics.has(topic)) return;
    const replicationFactor = topic === 'moved' ? 1 : world.ids.length;
    const common = { 'segment.bytes': 16_384, 'retention.bytes': -1, 'retention.ms': -1 };
    await coordinator.topicChanges.create(topic, {
      partitions: topic === OUTPUT ? 2 : 1,
      replicationFactor,
      config: { ...common, 'min.insync.replicas': Math.min(2, replicationFactor), ...config },
    });
  }

  async #append(session: Session, topic: string): Promise<void> {
    const key = `${++this.#count}`;
    const offset = await session.append(topic, 0, key, FILLER.slice(this.#dice.below(FILLER.length)));
    this.#promise(session, topic, `record ${key} at offset ${offset}`, (contents) => {
      const { logStart, records } = contents.of(topic);
      const deletedTo = topic === 'retained' ? logStart : topic === 'log' ? this.#deletedTo : 0;
      return offset < deletedTo || records.get(offset)?.key === key;
    });
  }

  async #update(session: Session): Promise<void> {
    const [key, version] = [`${this.#dice.below(KEYS)}`, ++this.#count];
    await session.append('compacted', 0, key, `${version} ${FILLER.slice(1_000)}`);
    this.#promise(session, 'compacted', `version ${version} of key ${key}`, (contents) =>
      [...contents.of('compacted').records.values()].some(
        (record) => record.key === key && Number.parseInt(record.value, 10) >= version,
      ),
    );
  }

  /** A few delayed jobs stay, and the queue has to copy them as it cleans up after the others. */
  async #sendJob(session: Session): Promise<void> {
    const id = `${++this.#count}`;
    const once = () => ({ topic: 'queue', client: 'c', sequence: ++this.#count });
    const stays = this.#dice.percent(15);
    const jobs = encodeJob(id, stays ? 'old' : FILLER, DELAYED);
    await session.request(['queue', 0], sendJobs, 0, { ...once(), jobs });
    if (stays) this.#promise(session, 'queue', `job ${id}`, (contents) => contents.jobs.has(id));
    else {
      const command = encodeJson({ type: 'change', action: 'remove', id });
      await session.request(['queue', 0], alterQueue, 0, { ...once(), command });
    }
  }

  async #deleteRecords(session: Session): Promise<void> {
    const { hwm = 0 } = session.leaderOf('log') ?? {};
    const offset = this.#dice.percent(30) ? hwm : this.#dice.below(hwm + 1);
    this.#deletedTo = Math.max(this.#deletedTo, offset);
    const request = {
      type: 'delete-records',
      topic: 'log',
      offsets: [[0, offset]],
      timeoutMs: 1_000,
    } as const;
    await new AdminRequests(session.coordinator).handle(request);
    const isKept = (contents: Contents): boolean => contents.of('log').logStart >= offset;
    this.#promise(session, 'log', `the deletion up to ${offset}`, isKept, 0);
  }

  /** Each record names its topic's id, so that one of a deleted topic is recognized. */
  async #recreate(session: Session): Promise<void> {
    const { topics, topicChanges } = session.coordinator;
    if (topics.has('recreated')) await topicChanges.delete('recreated');
    await this.#create(session, 'recreated', {});
    await session.append('recreated', 0, topics.get('recreated')?.topicId ?? '', FILLER);
  }

  async #transact(session: Session, kind: ProducerKind): Promise<void> {
    const { transactions } = this;
    // A transaction that was open at a power failure can be committed in part, so it gets no promise.
    await transactions.finish(session, kind);
    if (this.#dice.percent(7)) transactions.restart(kind);
    const first = this.#dice.pick(TARGETS);
    const targets = [first, ...TARGETS.filter((target) => target !== first && this.#dice.percent(60))];
    const key = `${kind.transactionalId} ${++this.#count}`;
    const isCommit = this.#dice.percent(60);
    await transactions.run(session, kind, { key, targets, isCommit });
    if (isCommit)
      this.#promise(session, OUTPUT, `transaction '${key}'`, (contents) =>
        targets.every((target) => contents.of(...target).committed.has(key)),
      );
  }

  #move({ coordinator, world }: Session): Promise<void> {
    const target = { topic: 'moved', partition: 0, replicas: [this.#dice.pick(world.ids)] };
    return coordinator.reassignments.reassign([target], undefined, 1_000);
  }

  async #killBroker(session: Session): Promise<void> {
    const { coordinator, world } = session;
    await session.pause(500);
    const id = this.#dice.pick(world.ids);
    // What only this broker has written is not synced until it runs again.
    if (coordinator.topics.get('moved')?.partitions[0].replicas.includes(id))
      this.#withdraw(world.nowMs, 'moved');
    if ([COORDINATOR, ...TARGETS].some((partition) => session.leaderOf(...partition)?.brokerId === id))
      this.transactions.onFailover(world.nowMs);
    await coordinator.lifecycle.kill(id);
    await session.pause(this.#dice.between(20, 1_500));
    await coordinator.lifecycle.start(id);
  }
}

export function ignoreRejection(error: unknown): void {
  if (!(error instanceof TidemarkError || error instanceof Fenced)) throw error;
}
