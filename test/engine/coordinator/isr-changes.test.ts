// Replicas leave and join an ISR: decided on real metadata, and announced to fake brokers.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { BrokerAvailability } from '../../../src/engine/coordinator/broker-availability.ts';
import type { BrokerHandle } from '../../../src/engine/coordinator/broker-handle.ts';
import type { BrokerRegistry } from '../../../src/engine/coordinator/broker-registry.ts';
import { IsrChanges } from '../../../src/engine/coordinator/isr-changes.ts';
import type { Metadata } from '../../../src/engine/coordinator/metadata/metadata.ts';
import { PendingChanges } from '../../../src/engine/coordinator/metadata/pending-changes.ts';
import { PartitionChanges } from '../../../src/engine/coordinator/partition-changes.ts';
import { ReplicaMoves } from '../../../src/engine/coordinator/replica-moves.ts';
import { TopicRegistry } from '../../../src/engine/coordinator/topic-registry.ts';
import type { Command } from '../../../src/engine/core/metadata/commands.ts';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import type { ControlRequest } from '../../../src/engine/shared/control-messages.ts';
import { TestCluster } from '../core/metadata/fixtures.ts';

const PARTITION = 0;
const FOLLOWER = 2;

/** A broker that only records what it is notified of. */
class FakeBroker {
  readonly isAlive = true;
  readonly id: number;
  readonly incarnation: number;
  /** The ISRs that were announced to it. */
  readonly heard: number[][] = [];
  /** Its next decisions on whether a follower may join. After those it always agrees. */
  readonly results: (() => Promise<boolean>)[] = [];
  asked = 0;
  /** Resolves when its successor has caught up with it, in a leadership transfer. */
  transferred = Promise.resolve();

  constructor(id: number, incarnation: number) {
    this.id = id;
    this.incarnation = incarnation;
  }

  request(request: ControlRequest): Promise<unknown> {
    if (request.type === 'leader-and-isr') this.heard.push(...request.partitions.map(({ isr }) => [...isr]));
    if (request.type === 'transfer-leadership') return this.transferred;
    if (request.type !== 'admit') return Promise.resolve([]);
    this.asked += 1;
    return this.results.shift()?.() ?? Promise.resolve(true);
  }

  get handle(): BrokerHandle {
    return this as unknown as BrokerHandle;
  }
}

/** A topic on three brokers, with real metadata. */
class Scene {
  readonly metadata = new TestCluster();
  readonly brokers = new Map([1, 2, 3].map((id) => [id, new FakeBroker(id, id)]));
  readonly isr: IsrChanges;
  readonly changes: PartitionChanges;
  #committed: Parameters<Metadata['subscribe']>[0] = () => undefined;

  constructor() {
    this.metadata.createTopic();
    const topics = new TopicRegistry(this.metadata, topicConfig({}), false);
    topics.publish('t');
    const { brokers } = this;
    const registry = {
      get all() {
        return [...brokers.values()];
      },
      get alive() {
        return [...brokers.values()];
      },
      running: (id: number) => brokers.get(id)?.handle,
      extendTables: () => new Map(),
    } as unknown as BrokerRegistry;
    const parts = {
      // Keeps the process alive while the test waits.
      clock: { ...systemClock, schedule: systemClock.scheduleKeepAlive },
      topics,
      brokers: registry,
      availability: Object.assign(new BrokerAvailability(registry), {
        epochOf: (id: number) => this.metadata.epochOf(id),
      }),
    };
    this.changes = new PartitionChanges({
      ...parts,
      metadata: this.#metadata(),
      moves: new ReplicaMoves(parts),
      listeners: new Set(),
      onLogsOpened: () => undefined,
    });
    this.isr = new IsrChanges({ ...parts, changes: this.changes });
  }

  get leader(): FakeBroker {
    return this.brokers.get(1) as FakeBroker;
  }

  get members(): readonly number[] {
    return this.metadata.partition().isr;
  }

  get(id: number): BrokerHandle {
    return (this.brokers.get(id) as FakeBroker).handle;
  }

  shrink(followers: readonly number[], leader = this.leader.handle, epoch = 0): Promise<void> {
    return this.isr.shrink(leader, PARTITION, epoch, followers);
  }

  expand(follower = this.get(FOLLOWER)): Promise<void> {
    return this.isr.expand(follower, PARTITION);
  }

  reassign(replicas: readonly number[]): Promise<void> {
    const targets = [{ topic: 't', partition: 0, replicas }];
    return this.changes.change(() => ({ type: 'reassign', targets, throttle: undefined }));
  }

  /** Announces to a broker all that it holds, as after its start. */
  announceAllTo(broker: BrokerHandle): Promise<void> {
    return this.changes.change(
      () => undefined,
      () => this.changes.announceAllTo(broker),
    );
  }

  #metadata(): Metadata {
    const { metadata } = this;
    const submit = async (command: Command): Promise<unknown> => {
      await Promise.resolve();
      const before = metadata.entries.length;
      const { image } = metadata;
      const result = metadata.run(command);
      for (const records of metadata.entries.slice(before)) this.#committed(records, image);
      return result;
    };
    return {
      get image() {
        return metadata.image;
      },
      submit,
      pending: new PendingChanges(systemClock),
      subscribe: (subscriber: Parameters<Metadata['subscribe']>[0]) => {
        this.#committed = subscriber;
      },
    } as unknown as Metadata;
  }
}

test('a follower that its leader reports as lagging leaves the ISR, and the brokers are notified', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER]);
  assert.equal(scene.members, [1, 3]);
  assert.equal(scene.leader.heard, [[1, 3]]);
  assert.equal(scene.brokers.get(FOLLOWER)?.heard, [[1, 3]]);
});

test('a leader cannot remove itself from the ISR', async () => {
  const scene = new Scene();
  await scene.shrink([1, 2, 3]);
  assert.equal(scene.members, [1]);
});

test('a report of a stale leader about its followers is ignored', async () => {
  const scene = new Scene();
  await scene.shrink([2], scene.get(3));
  await scene.shrink([2], scene.leader.handle, 1);
  await scene.shrink([2], new FakeBroker(1, 9).handle);
  scene.metadata.fence(1);
  scene.metadata.unfence(1);
  await scene.shrink([3]);
  assert.equal(scene.metadata.partitionState(), [2, [2, 3]]);
});

test('a follower that has caught up joins the ISR after its leader has agreed', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER]);
  scene.leader.results.push(() => Promise.resolve(false));
  await scene.expand();
  assert.is(scene.leader.asked, 2);
  assert.equal(scene.members, [1, 2, 3]);
  assert.equal(scene.leader.heard.at(-1), [1, 2, 3]);
});

test('a replica that has restarted meanwhile does not join, though its leader has agreed (KIP-841, KIP-903)', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER]);
  const before = scene.get(FOLLOWER);
  scene.leader.results.push(async () => {
    // Its thread has died, and the next one may lack records of the first.
    scene.metadata.register(FOLLOWER);
    scene.metadata.unfence(FOLLOWER);
    scene.brokers.set(FOLLOWER, new FakeBroker(FOLLOWER, 9));
    return true;
  });
  await scene.expand(before);
  assert.equal(scene.members, [1, 3]);
  await scene.expand(before);
  assert.is(scene.leader.asked, 1);
  await scene.expand();
  assert.equal(scene.members, [1, 2, 3]);
});

test('a leader stops waiting for a follower that has died before it could join', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER]);
  const heard = scene.leader.heard.length;
  scene.leader.results.push(async () => {
    scene.brokers.delete(FOLLOWER);
    return true;
  });
  await scene.expand();
  assert.equal(scene.members, [1, 3]);
  assert.equal(scene.leader.heard.slice(heard), [[1, 3]]);
});

test('a leader stops waiting for a follower that has lost its replica before it could join', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER]);
  scene.leader.results.push(async () => {
    await scene.reassign([1, 3]);
    return true;
  });
  await scene.expand();
  assert.is(scene.leader.asked, 1);
  assert.equal(scene.members, [1, 3]);
  // First the reassignment is announced, and then that the follower has not joined.
  assert.equal(scene.leader.heard.slice(-2), [
    [1, 3],
    [1, 3],
  ]);
});

test('a leader that has reported the follower as lagging after it agreed is asked again', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER]);
  scene.leader.results.push(async () => {
    // This does not change the partition, but the leader forgets what it has agreed to.
    await scene.shrink([FOLLOWER]);
    return true;
  });
  await scene.expand();
  assert.is(scene.leader.asked, 2);
  assert.equal(scene.members, [1, 2, 3]);
});

test('a leader that got all its partitions announced after it agreed is asked again', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER]);
  scene.leader.results.push(async () => {
    // Nothing has changed, but with the announcement the leader forgets what it has agreed to.
    await scene.announceAllTo(scene.leader.handle);
    return true;
  });
  await scene.expand();
  assert.is(scene.leader.asked, 2);
  assert.equal(scene.members, [1, 2, 3]);
});

test('a leader is asked again if its partition has changed after it agreed', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER, 3]);
  scene.leader.results.push(async () => {
    await scene.expand(scene.get(3));
    return true;
  });
  await scene.expand();
  assert.is(scene.leader.asked, 3);
  assert.equal(scene.members, [1, 2, 3]);
});

test('no follower joins during a leadership transfer, whose announcement would end its admission', async () => {
  const scene = new Scene();
  await scene.shrink([FOLLOWER]);
  let endTransfer = (): void => undefined;
  scene.leader.transferred = new Promise((resolve) => {
    endTransfer = resolve;
  });
  await scene.reassign([3, FOLLOWER]);
  await scene.changes.change(() => ({ type: 'elect-leader', topic: 't', partition: 0 }));
  const successor = scene.brokers.get(3) as FakeBroker;
  let duringTransfer: readonly number[] | undefined;
  const agree = async (): Promise<boolean> => true;
  successor.results.push(agree, () => {
    duringTransfer = scene.members;
    endTransfer();
    return agree();
  });
  await scene.expand();
  assert.equal(duringTransfer, [3, 1]);
  assert.equal(scene.members, [3, FOLLOWER]);
});

test.run();
