// Starts a cluster from the disks of a case, and notes each difference from the cluster that was stopped.
import * as assert from 'uvu/assert';
import { CHECKPOINT_INTERVAL_MS, READ_RETRY_MS } from '../../../src/engine/common/limits.ts';
import { TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import { METADATA_TOPIC } from '../../../src/engine/core/metadata/topic-name.ts';
import { LOG_SUFFIX } from '../../../src/engine/log/files/file-names.ts';
import { type Cluster, TidemarkError } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { type Simulation, simulate, sleep } from '../scenarios/fixtures.ts';
import { HARDWARE, startOptions } from './base-state.ts';
import type { Case } from './cases.ts';
import { QUEUE, TOPICS, type View } from './contents.ts';
import { TRANSACTIONAL_ID } from './workloads.ts';

const TIMEOUT_MS = 5_000;
const REJOIN_TIMEOUT_MS = 30_000;
const POLL_MS = 100;

export interface Finding {
  /**
   * 'wrong data': an item that was never written, or was deleted or aborted. 'lost tail': items or offsets are lost,
   * but only above the checkpointed `end`. 'rejected': a call has failed with `code`.
   */
  readonly kind:
    | 'crash'
    | 'start rejected'
    | 'file removed'
    | 'wrong data'
    | 'lost data'
    | 'lost tail'
    | 'offset reused'
    | 'rejected'
    | 'out of sync';
  readonly detail: string;
  readonly topic?: string;
  readonly code?: string;
}

export interface Observations {
  readonly findings: Finding[];
  /** What the user is told: warnings, recovery reports, and why brokers or partitions are offline. */
  readonly warnings: string[];
}

export async function restartWith(testCase: Case): Promise<Observations> {
  const { base, disk, path, fault } = testCase;
  const faulty = (base.disks.get(disk) as FaultyDisk).clone();
  fault.inject(faulty, path);
  const disks = new Map(base.disks).set(disk, faulty);
  const restart = new Restart(testCase, faulty);
  try {
    await simulate((simulation) => restart.run(simulation), {
      hardware: HARDWARE,
      disks,
      startMs: base.stoppedAtMs,
    });
  } catch (error) {
    restart.findings.unshift({ kind: 'crash', detail: (error as Error).stack ?? String(error) });
  }
  return restart;
}

class Restart implements Observations {
  readonly findings: Finding[] = [];
  readonly warnings: string[] = [];
  readonly #case: Case;
  /** The disk with the fault, as it was before the start. */
  readonly #faulty: FaultyDisk;

  constructor(testCase: Case, faulty: FaultyDisk) {
    this.#case = testCase;
    this.#faulty = faulty;
  }

  async run(simulation: Simulation): Promise<void> {
    const cluster = await this.#start(simulation);
    if (cluster === undefined) return;
    const { base } = this.#case;
    const topics = cluster.status().topics.map(({ name }) => name);
    const lost = [...base.atStop.partitions.keys()].filter((topic) => !topics.includes(topic));
    if (lost.length > 0) {
      this.findings.push({ kind: 'lost data', topic: METADATA_TOPIC, detail: `topics ${lost} are gone` });
      return;
    }
    const views = [...base.atStop.contents.keys()];
    const affected = views.filter(({ topic }) => this.#affects(topic));
    // A new leader's HWM is low until its followers have caught up.
    await sleep(POLL_MS);
    // A sole replica rejects reads of a bad sector until the scrubber has found it, and the repair has given up on it.
    if (base.brokers === 1 && this.#case.fault.kind === 'unreadable') await sleep(2 * READ_RETRY_MS);
    await this.#compare(cluster, affected, 'after the start');
    await sleep(CHECKPOINT_INTERVAL_MS);
    await this.#compare(cluster, views, 'after housekeeping');
    if (base.brokers > 1) await this.#checkReplicas(cluster, affected);
    await this.#checkWrites(cluster);
    this.warnings.push(...cluster.recovery.map(({ action, reason }) => `${action}: ${reason}`));
    const status = cluster.status();
    for (const { error } of [...status.brokers, ...status.topics.flatMap(({ partitions }) => partitions)])
      if (error !== undefined) this.warnings.push(error);
  }

  /** Whether the fault is in this topic's log, or in a file that concerns all logs. */
  #affects(topic: string): boolean {
    return [topic, METADATA_TOPIC, undefined].includes(this.#case.topic);
  }

  async #start(simulation: Simulation): Promise<Cluster | undefined> {
    const { base, disk } = this.#case;
    const warn = (_fields: object, message: string): void => void this.warnings.push(message);
    simulation.host.storage.boot = base.boot;
    simulation.host.expectedWarning = /./;
    try {
      return await simulation.start({
        ...startOptions(base.brokers),
        deliveryTimeoutMs: TIMEOUT_MS,
        logger: { info: () => undefined, warn, error: warn },
      });
    } catch (error) {
      if (!(error instanceof TidemarkError)) throw error;
      this.findings.push({ kind: 'start rejected', code: error.code, detail: error.message });
      this.#checkNothingRemoved(simulation.host.storage.killed().get(disk) as FaultyDisk);
      return undefined;
    }
  }

  #checkNothingRemoved(disk: FaultyDisk): void {
    const files = disk.snapshot();
    for (const [path, before] of this.#faulty.snapshot()) {
      const after = files.get(path)?.subarray(0, before.length);
      if (after === undefined || (path.endsWith(LOG_SUFFIX) && !after.equals(before)))
        this.findings.push({ kind: 'file removed', detail: `${path} was removed or cut` });
    }
  }

  /** The other replicas must have kept their copies, and the faulty one must become fit to lead. */
  async #checkReplicas(cluster: Cluster, views: readonly View[]): Promise<void> {
    const { base, disk, fault } = this.#case;
    const others = cluster
      .status()
      .brokers.map(({ id }) => id)
      .filter((id) => id !== disk);
    const perReplica = views.filter(({ isPerReplica }) => isPerReplica);
    for (const broker of others) await this.#compare(cluster, perReplica, `on broker ${broker}`, broker);
    if (fault.kind === 'dead' || others.length === base.brokers) return;

    const topics = [...base.atStop.partitions.keys()].filter((topic) => this.#affects(topic));
    if (!(await this.#awaitInSync(cluster))) return;
    const followed = topics.filter((topic) => partitionOf(cluster, 0, topic).leader !== disk);
    if (followed.length === 0) return;
    await this.#attempt(METADATA_TOPIC, 'an election', async () => {
      await cluster.admin.reassign(
        followed.map((topic) => ({ topic, partition: 0, replicas: [disk, ...others] })),
      );
      for (const { leader, error } of await cluster.admin.electLeaders({ topics: followed }))
        assert.is(leader, disk, error);
    });
    await this.#compare(cluster, views, `after the election of broker ${disk}`);
    await this.#awaitInSync(cluster);
  }

  async #awaitInSync(cluster: Cluster): Promise<boolean> {
    for (let waitedMs = 0; ; waitedMs += POLL_MS) {
      const behind = cluster
        .status()
        .topics.find(({ partitions: [{ isr, replicas }] }) => isr.length < replicas.length);
      if (behind === undefined) return true;
      if (waitedMs >= REJOIN_TIMEOUT_MS) {
        this.findings.push({ kind: 'out of sync', topic: behind.name, detail: JSON.stringify(behind) });
        return false;
      }
      await sleep(POLL_MS);
    }
  }

  async #compare(cluster: Cluster, views: readonly View[], when: string, broker?: number): Promise<void> {
    await Promise.all(
      views.map((view) => {
        const what = `${view.name} ${when}`;
        return this.#attempt(view.topic, what, async () =>
          this.#compareItems(view, what, await view.read(cluster, broker)),
        );
      }),
    );
  }

  #compareItems(view: View, what: string, items: readonly string[]): void {
    const { atStop, atCheckpoint } = this.#case.base;
    const { topic } = view;
    const expected = atStop.contents.get(view) ?? [];
    const present = expected.filter((item) => items.includes(item));
    // This also finds an item that comes twice, or out of order.
    const wrong = items.find((item, n) => item !== present[n]);
    if (wrong !== undefined) {
      const kind = view.isPosition ? 'lost data' : 'wrong data';
      this.findings.push({ kind, topic, detail: `${what}: unexpected '${wrong}'` });
    } else if (present.length < expected.length) {
      const first = expected.find((item) => !items.includes(item)) as string;
      const kind = atCheckpoint.contents.get(view)?.includes(first) ? 'lost data' : 'lost tail';
      this.findings.push({
        kind,
        topic,
        detail: `${what}: ${present.length} of ${expected.length}, without '${first}'`,
      });
    }
  }

  /** The logs must accept writes, at offsets that were never used. */
  async #checkWrites(cluster: Cluster): Promise<void> {
    const record = { key: 'new', value: 'new' };
    const write = async (topic: string, act: () => Promise<unknown>): Promise<void> => {
      if (this.#case.base.atStop.partitions.has(topic) && this.#affects(topic))
        await this.#attempt(topic, `a write to ${topic}`, act);
    };
    for (const { name, partitions } of cluster.status().topics) {
      const [{ leader, leo }] = partitions;
      if (leader !== -1) this.#checkNextOffset(name, leo[leader]);
    }
    const producer = cluster.producer();
    await Promise.all([
      ...TOPICS.map((topic) =>
        write(topic, async () => this.#checkNextOffset(topic, (await producer.send(topic, record)).offset)),
      ),
      write(QUEUE, () => cluster.queue(QUEUE).send('new')),
      write(TRANSACTIONS_TOPIC, () =>
        cluster
          .producer({ transactionalId: TRANSACTIONAL_ID })
          .transaction((transaction) => transaction.send('transactions', record)),
      ),
    ]);
  }

  #checkNextOffset(topic: string, offset: number): void {
    const { atStop, atCheckpoint } = this.#case.base;
    const [hwm, end] = [atStop, atCheckpoint].map(({ partitions }) => partitions.get(topic)?.hwm ?? 0);
    if (offset >= hwm) return;
    const detail = `${topic} continues at offset ${offset}, but had reached ${hwm}`;
    this.findings.push({ kind: offset < end ? 'offset reused' : 'lost tail', topic, detail });
  }

  async #attempt(topic: string, what: string, act: () => Promise<unknown>): Promise<void> {
    try {
      await act();
    } catch (error) {
      if (!(error instanceof TidemarkError)) throw error;
      this.findings.push({ kind: 'rejected', topic, code: error.code, detail: `${what}: ${error.message}` });
    }
  }
}
