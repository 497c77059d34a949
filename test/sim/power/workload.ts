// A mixed workload, and what the cluster has promised it.
import { AdminRequests } from '../../../src/cluster/admin-requests.ts';
import type { TopicConfigInput } from '../../../src/engine/common/config.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import { alterQueue, encodeJson, sendJobs } from '../../../src/queue/protocol/requests.ts';
import { encodeJob } from '../../queue/broker/served-queue.ts';
import type { Dice } from '../dice.ts';
import type { Contents } from './contents.ts';
import { Fenced, type Session } from './session.ts';

/** What was acknowledged longer ago than this survives a power cut. */
const MAX_LOSS_MS = 2_000;
export const TRANSACTIONAL_ID = 'id';
const FILLER = 'x'.repeat(3_000);
const KEYS = 40;
const DELAYED = { delayMs: 3_600_000 };

const TOPICS: Readonly<Record<string, TopicConfigInput>> = {
  log: {},
  retained: { 'retention.bytes': 10_000 },
  compacted: { 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': 0.01 },
  queue: { 'cleanup.policy': 'queue' },
  moved: {},
  out: {},
};

export interface Promised {
  /** A power cut must keep the promise from this time on. */
  dueMs: number;
  readonly topic: string;
  readonly what: string;
  isKept(contents: Contents): boolean;
}

export class Workload {
  readonly promises: Promised[] = [];
  readonly #dice: Dice;
  /** The highest offset up to which records of 'log' may have been deleted. */
  #deletedTo = 0;
  #count = 0;

  constructor(dice: Dice) {
    this.#dice = dice;
  }

  /** Withdraws the promises that a power cut at this time need not keep. */
  withdraw(nowMs: number, topic?: string): void {
    for (const promise of this.promises)
      if (promise.dueMs > nowMs && promise.topic === (topic ?? promise.topic))
        promise.dueMs = Number.POSITIVE_INFINITY;
  }

  /** Runs until the process ends. */
  async run(session: Session): Promise<void> {
    for (const [topic, config] of Object.entries(TOPICS)) await this.#create(session, topic, config);
    await session.coordinator.provisioner.getOrCreate(TRANSACTIONS_TOPIC);
    const every = async (meanMs: number, act: () => Promise<unknown>): Promise<void> => {
      for (; ; await session.pause(this.#dice.waitMs(meanMs))) await act().catch(ignoreRejection);
    };
    void every(100, () => this.#append(session, 'log'));
    void every(60, () => this.#append(session, 'retained'));
    void every(150, () => this.#append(session, 'moved'));
    void every(60, () => this.#update(session));
    void every(50, () => this.#sendJob(session));
    void every(1_500, () => this.#deleteRecords(session));
    void every(700, () => this.#recreate(session));
    void every(300, () => this.#transact(session));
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
      partitions: topic === 'out' ? 2 : 1,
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

  async #transact(session: Session): Promise<void> {
    let producer = await session.initProducer(TRANSACTIONAL_ID);
    for (let left = this.#dice.below(30); left > 0; left--) {
      const committed = this.#dice.percent(70);
      const key = `${committed ? 'committed' : 'aborted'} ${++this.#count}`;
      producer = await session.transact(TRANSACTIONAL_ID, producer, 'out', key, committed);
      if (committed)
        this.#promise(session, 'out', `transaction '${key}'`, (contents) =>
          [0, 1].every((partition) => contents.of('out', partition).committed.has(key)),
        );
    }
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
      this.withdraw(world.nowMs, 'moved');
    await coordinator.lifecycle.kill(id);
    await session.pause(this.#dice.between(20, 1_500));
    await coordinator.lifecycle.start(id);
  }
}

function ignoreRejection(error: unknown): void {
  if (!(error instanceof TidemarkError || error instanceof Fenced)) throw error;
}
