// Partitions are reassigned at random while brokers are killed, stopped and paused under load. Afterwards
// every record that was acknowledged with acks=all is at its offset, and all replicas are equal.
// time limit: 120 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../src/index.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { type Random, seededRandom } from '../engine/log/seeded-random.ts';
import { dice } from '../tools/seed.ts';
import { assertReplicated, sleep, until, withCluster } from './fixtures.ts';
import { Load } from './load.ts';

const BROKERS = 5;
const PARTITIONS = 3;
const RUN_MS = 4_000;
const SESSION_MS = 1_500;
/** More would leave too few voters. */
const MAX_DOWN = 2;

const REJECTIONS = ['INVALID_REPLICA_ASSIGNMENT', 'INVALID_REPLICATION_FACTOR', 'REASSIGNMENT_IN_PROGRESS'];

class Mover {
  readonly #cluster: Cluster;
  readonly #random: Random;
  readonly #down = new Set<number>();
  /** How often each action succeeded. */
  readonly done = new Map<string, number>();

  constructor(cluster: Cluster, random: Random) {
    this.#cluster = cluster;
    this.#random = random;
  }

  #acts(): Record<string, () => Promise<unknown>> {
    const { admin, faults } = this.#cluster;
    return {
      reassign: () => this.#reassign(),
      again: () => this.#reassign(),
      rebalance: () => admin.rebalance(),
      resize: () => admin.reassign('t', { replicationFactor: 2 + this.#random(3) }),
      cancel: () => admin.cancelReassignments(),
      elect: () => admin.electLeaders(),
      kill: () => this.#end((id) => faults.kill(id)),
      stop: () => this.#end((id) => this.#cluster.stopBroker(id)),
      restart: () => this.#restart(),
      back: () => this.#restart(),
      pause: () => this.#pause(),
    };
  }

  async step(wanted?: string): Promise<void> {
    const acts = this.#acts();
    const names = Object.keys(acts);
    const name = wanted ?? names[this.#random(names.length)];
    try {
      await acts[name]();
      this.done.set(name, (this.done.get(name) ?? 0) + 1);
    } catch (error) {
      // A broker of the new assignment is not running, or partitions move already.
      const { code = '' } = error as { code?: string };
      if (!REJECTIONS.includes(code)) throw error;
    }
    await sleep(this.#random(120));
  }

  /** Restarts all brokers, and reassigns every partition once more. */
  async settle(): Promise<void> {
    while (this.#down.size > 0) await this.#restart();
    await this.#eventually('all brokers run', () =>
      this.#cluster.status().brokers.every(({ state }) => state === 'running'),
    );
    await this.#cluster.admin.reassign(this.#targets(PARTITIONS, 3));
    await this.#eventually('all reassignments are complete', async () => {
      if ((await this.#cluster.admin.listReassignments()).length > 0) return false;
      return Array.from({ length: PARTITIONS }, (_, n) => partitionOf(this.#cluster, n)).every(
        ({ isr, replicas, leader }) => leader !== -1 && isr.length === 3 && replicas.length === 3,
      );
    });
  }

  /** Waits for longer than until() does, and reports the cluster's state if it fails. */
  async #eventually(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
    let failure: unknown;
    for (let tries = 0; tries < 4; tries++) {
      failure = await until(what, holds).then(
        () => undefined,
        (error) => error,
      );
      if (failure === undefined) return;
    }
    const { brokers, topics } = this.#cluster.status();
    const moves = await this.#cluster.admin.listReassignments();
    throw new Error(`${(failure as Error).message}: ${JSON.stringify({ brokers, topics, moves })}`);
  }

  #reassign(): Promise<void> {
    const options = this.#random(3) === 0 ? { throttleBytesPerSecond: 50_000 } : {};
    return this.#cluster.admin.reassign(
      this.#targets(1 + this.#random(PARTITIONS), 2 + this.#random(3)),
      options,
    );
  }

  #targets(partitions: number, replicas: number) {
    return Array.from({ length: partitions }, (_, partition) => {
      const ids = Array.from({ length: BROKERS }, (_, n) => n + 1);
      const chosen = Array.from({ length: replicas }, () => ids.splice(this.#random(ids.length), 1)[0]);
      return { topic: 't', partition, replicas: chosen };
    });
  }

  async #end(act: (broker: number) => Promise<void>): Promise<void> {
    const id = 1 + this.#random(BROKERS);
    if (this.#down.size === MAX_DOWN || this.#down.has(id)) return;
    this.#down.add(id);
    await act(id);
  }

  async #restart(): Promise<void> {
    const [id] = this.#down;
    if (id === undefined) return;
    await this.#cluster.faults.restart(id);
    this.#down.delete(id);
  }

  async #pause(): Promise<void> {
    const id = 1 + this.#random(BROKERS);
    if (this.#down.has(id)) return;
    await this.#cluster.faults.pause(id);
    await sleep(this.#random(4) === 0 ? SESSION_MS + 500 : 30);
    await this.#cluster.faults.resume(id);
  }
}

// Without durability memory: there two deaths may lose records.
for (const durability of ['os', 'fsync'] as const) {
  const seed = dice.below(1e6);
  test(`${durability}: no acknowledged record is lost while partitions move and brokers die`, () =>
    withCluster(
      {
        durability,
        brokers: BROKERS,
        partitions: PARTITIONS,
        sessionMs: SESSION_MS,
        topicConfig: { 'min.insync.replicas': 2, 'segment.bytes': 1 << 18 },
      },
      async (cluster) => {
        const mover = new Mover(cluster, seededRandom(seed));
        const load = new Load(cluster);
        const startedMs = performance.now();
        // A busy machine may not get to another one.
        await mover.step('reassign');
        while (performance.now() - startedMs < RUN_MS) await mover.step();
        await mover.settle();
        await load.end();
        await assertReplicated(cluster, await load.assertKept());
        assert.ok((mover.done.get('reassign') ?? 0) > 0);
      },
    ));
}

test.run();
