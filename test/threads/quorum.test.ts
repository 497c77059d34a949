// The voters of the metadata quorum: they die, return, are too few, and lose their directories.
// time limit: 180 s
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import { Cluster, TidemarkError } from '../../src/index.ts';
import { numbered, partitionOf, stateOf } from '../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { sampleOf } from '../tools/quick.ts';
import { allInSync, assertReplicated, sleep, until, withCluster } from './fixtures.ts';
import type { StallTask } from './stall-worker.ts';

const STALL_MS = 5_000;

function topicNames(cluster: Cluster): string[] {
  return cluster.status().topics.map(({ name }) => name);
}

function leaderOf(cluster: Cluster): number {
  const { leaderId } = cluster.status().quorum;
  if (leaderId === undefined) throw new Error('no voter leads');
  return leaderId;
}

function quorumOf(cluster: Cluster): unknown {
  const { leaderId, term, voters } = cluster.status().quorum;
  return { leaderId, term, voters };
}

async function threeVoters(cluster: Cluster): Promise<void> {
  await until('there are three voters', () => cluster.status().quorum.voters.length === 3);
}

/** Deletes the directories of brokers. */
function lose(dataDir: string, ...brokers: number[]): void {
  for (const broker of brokers) rmSync(join(dataDir, `broker-${broker}`), { recursive: true });
}

for (const durability of sampleOf(['os', 'memory', 'fsync'] as const, 1)) {
  test(`${durability}: when the quorum's leader dies another voter leads, and the metadata can change`, () =>
    withCluster({ durability }, async (cluster) => {
      const { leaderId, term } = cluster.status().quorum;
      const killed = cluster.faults.kill(leaderId as number);
      await until('another voter leads', () => {
        const { quorum } = cluster.status();
        return quorum.leaderId !== undefined && quorum.leaderId !== leaderId;
      });
      await killed;
      await cluster.admin.createTopic('u', { replicationFactor: 2 });
      assert.ok(cluster.status().quorum.term > term);
      await cluster.producer().send('u', { value: 'v' });
      // It is a voter again after its restart.
      await cluster.faults.restart(leaderId as number);
      assert.equal(cluster.status().quorum.voters, [1, 2, 3]);
      await cluster.admin.createTopic('w', { replicationFactor: 3 });
    }));
}

test('changes succeed while another voter takes over from the one of a dead broker', () =>
  withDirectory((dataDir) =>
    withCluster({ durability: 'fsync', dataDir }, async (cluster) => {
      const dead = leaderOf(cluster);
      let retentionMs = 1_000_000;
      // Its voter leads for a moment longer than the broker lives.
      const change = async (): Promise<void> => {
        while ((cluster.status().quorum.leaderId ?? dead) === dead)
          await cluster.admin.alterTopicConfig('t', { set: { 'retention.ms': retentionMs++ } });
      };
      // Changes run one at a time. With two callers, the next one is always waiting.
      await Promise.all([cluster.faults.kill(dead), change(), change()]);
    }),
  ));

test('with two of three voters dead changes time out but records flow, until one voter returns', () =>
  withCluster({ durability: 'os', partitions: 3 }, async (cluster) => {
    const first = leaderOf(cluster);
    const [second, last] = [1, 2, 3].filter((id) => id !== first);
    await cluster.faults.kill(first);
    await cluster.faults.kill(second);
    const partition = [0, 1, 2].find((each) => partitionOf(cluster, each).leader === last) as number;
    const { admin } = cluster;
    const timeoutMs = 700;
    const startedMs = performance.now();
    const outcomes = await Promise.all(
      [
        admin.createTopic('u', { replicationFactor: 1, timeoutMs }),
        admin.createTopic('v', { replicationFactor: 1, timeoutMs }),
        admin.deleteTopic('t', { timeoutMs }),
        admin.createPartitions('t', 4, { timeoutMs }),
        admin.alterTopicConfig('t', { set: { 'retention.ms': 1_000_000 }, timeoutMs }),
      ].map(outcomeOf),
    );
    const elapsedMs = performance.now() - startedMs;
    for (const outcome of outcomes) {
      assert.ok(outcome instanceof TidemarkError && outcome.retriable, `${outcome}`);
      assert.ok(['NOT_CONTROLLER', 'REQUEST_TIMED_OUT'].includes((outcome as TidemarkError).code));
    }
    assert.ok(elapsedMs < 10 * timeoutMs, `the responses took ${elapsedMs} ms`);
    assert.equal(topicNames(cluster), ['t']);
    assert.is(cluster.status().topics[0].partitions.length, 3);
    // The other partitions have no leader, and none can be elected.
    const impatient = cluster.producer({ acks: 1, deliveryTimeoutMs: 3_000 });
    const sent = numbered(30).map(({ value }) => impatient.send('t', { key: value as string, value }));
    const places = await Promise.all(sent.map((each) => each.catch(() => undefined)));
    const here = places.filter((place) => place?.partition === partition);
    assert.ok(here.length > 0, 'the remaining leader accepted no record');
    await cluster.faults.restart(second);
    await admin.createTopic('x', { replicationFactor: 2 });
    await cluster.producer().send('x', { value: 'v' });
    // A change that timed out took place completely or not at all.
    const others = topicNames(cluster).filter((name) => !['t', 'x'].includes(name));
    for (const name of ['u', 'v']) {
      if (others.includes(name)) await cluster.producer().send(name, { value: 'v' });
      else await admin.createTopic(name, { replicationFactor: 1 });
    }
    await until('the records are committed', () => partitionOf(cluster, partition).hwm >= here.length);
    const { records } = await cluster.read('t', { partition, offset: 0 });
    assert.is(records.length, here.length);
  }));

test('a change that is under way when the quorum is lost is completed when a voter returns', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const first = leaderOf(cluster);
    const others = [1, 2, 3].filter((id) => id !== first);
    // The leader accepts the change before it learns of the deaths, and no voter is left to confirm it.
    const killed = others.map((id) => cluster.faults.kill(id));
    const outcome = await outcomeOf(cluster.admin.createTopic('u', { replicationFactor: 1, timeoutMs: 500 }));
    await Promise.all(killed);
    await cluster.faults.restart(others[0]);
    if (outcome instanceof Error) {
      const again = await outcomeOf(cluster.admin.createTopic('u', { replicationFactor: 1 }));
      if (again instanceof Error) assert.is((again as TidemarkError).code, 'TOPIC_ALREADY_EXISTS');
    }
    assert.ok(topicNames(cluster).includes('u'));
    await cluster.producer().send('u', { value: 'v' });
  }));

async function killAll(cluster: Cluster): Promise<void> {
  for (const id of [1, 2, 3]) await cluster.faults.kill(id);
}

for (const durability of sampleOf(['os', 'fsync'] as const, 1))
  test(`${durability}: after the death of all voters the brokers restart one by one with all records`, () =>
    withCluster({ durability, partitions: 3 }, async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(30));
      const total = [0, 1, 2].reduce((sum, each) => sum + partitionOf(cluster, each).hwm, 0);
      await killAll(cluster);
      for (const id of [2, 3, 1]) await cluster.faults.restart(id);
      await allInSync(cluster);
      await assertReplicated(cluster, total);
      await cluster.admin.createTopic('u', { replicationFactor: 3 });
      await cluster.producer().send('u', { value: 'v' });
    }));

test('a broker that waits for a quorum can be killed, stopped and restarted', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    await killAll(cluster);
    await cluster.startBroker(1);
    assert.is(stateOf(cluster, 1), 'starting');
    await cluster.faults.restart(1);
    assert.is(stateOf(cluster, 1), 'starting');
    await cluster.faults.kill(1);
    assert.is(stateOf(cluster, 1), 'failed');
    await cluster.startBroker(1);
    await cluster.stopBroker(1);
    assert.is(stateOf(cluster, 1), 'closed');
    await assertRejected(cluster.addBroker(), 'NOT_CONTROLLER');
    for (const id of [1, 2, 3]) await cluster.startBroker(id);
    await allInSync(cluster);
    await cluster.producer().send('t', { value: 'v' });
    await assertReplicated(cluster, 2);
  }));

test('a cluster can close while a broker waits for a quorum, and loses no record', () =>
  withDirectory(async (dataDir) => {
    await withCluster({ durability: 'os', dataDir }, async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(10));
      await killAll(cluster);
      await cluster.startBroker(1);
    });
    const cluster = await Cluster.start({ dataDir });
    try {
      await assertReplicated(cluster, 10);
    } finally {
      await cluster.close();
    }
  }));

test('a main thread that is blocked for five seconds stops neither records nor elections', () =>
  withCluster(
    { partitions: 3, config: { 'broker.session.timeout.ms': STALL_MS - 1_000 } },
    async (cluster) => {
      const progress = new Int32Array(new SharedArrayBuffer(8));
      const workerData: StallTask = { handle: cluster.handle, progress };
      const worker = new Worker(new URL('./stall-worker.js', import.meta.url), { workerData });
      try {
        await until('the worker writes and reads', () => Atomics.load(progress, 1) > 0);
        const quorum = quorumOf(cluster);
        // Checked four times, to show that records flow during the whole stall.
        for (let n = 0; n < 4; n++) {
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STALL_MS / 4);
          // This thread stays blocked while it waits for the worker.
          for (const [index, what] of ['written', 'read'].entries()) {
            const outcome = Atomics.wait(progress, index, Atomics.load(progress, index), 20_000);
            assert.is.not(outcome, 'timed-out', `no record was ${what} after quarter ${n} of the stall`);
          }
        }
        await sleep(1_000);
        assert.equal(quorumOf(cluster), quorum);
        assert.equal(
          cluster.status().brokers.map(({ state }) => state),
          ['running', 'running', 'running'],
        );
        for (const partition of [0, 1, 2]) {
          assert.is(partitionOf(cluster, partition).epoch, 0);
          assert.is(partitionOf(cluster, partition).isr.length, 3);
        }
        await cluster.admin.createTopic('u', { replicationFactor: 3 });
        assert.equal(quorumOf(cluster), quorum);
      } finally {
        await terminateSafely(() => worker.terminate());
      }
    },
  ));

test('the quorum grows from one voter to three and shrinks again, and survives a restart', () =>
  withDirectory(async (dataDir) => {
    let cluster = await Cluster.start({ brokers: 1, dataDir });
    try {
      await cluster.admin.createTopic('t');
      await cluster.producer().sendBatch('t', numbered(10));
      assert.equal(cluster.status().quorum.voters, [1]);
      await cluster.addBroker();
      await cluster.addBroker();
      await threeVoters(cluster);
      assert.equal(cluster.status().quorum.voters, [1, 2, 3]);
      // Any of the three may die now.
      await cluster.faults.kill(leaderOf(cluster));
      await cluster.admin.createTopic('u', { replicationFactor: 2 });
      await cluster.admin.deleteTopic('u');
      for (const { id, state } of cluster.status().brokers)
        if (state !== 'running') await cluster.startBroker(id);
      await cluster.removeBroker(3);
      await until('one voter is left', () => cluster.status().quorum.voters.length === 1);
      assert.equal(cluster.status().quorum.voters, [1]);
      await cluster.admin.createTopic('wide', { replicationFactor: 2 });
      await cluster.producer().sendBatch('wide', numbered(10));
      await cluster.close();
      cluster = await Cluster.start({ dataDir });
      assert.equal(
        cluster.status().brokers.map(({ id }) => id),
        [1, 2],
      );
      assert.equal(cluster.status().quorum.voters, [1]);
      assert.equal(topicNames(cluster).sort(), ['t', 'wide']);
      await assertReplicated(cluster, 10);
      await assertReplicated(cluster, 10, 'wide');
    } finally {
      await cluster.close();
    }
  }));

test('a lost broker directory is replaced by a new one, which becomes a voter again', () =>
  withDirectory(async (dataDir) => {
    let cluster = await Cluster.start({ brokers: 3, dataDir });
    try {
      await cluster.admin.createTopic('t', { partitions: 3, replicationFactor: 3 });
      await cluster.producer().sendBatch('t', numbered(30));
      const total = [0, 1, 2].reduce((sum, each) => sum + partitionOf(cluster, each).hwm, 0);
      await cluster.close();
      lose(dataDir, 2);
      cluster = await Cluster.start({ brokers: 3, dataDir });
      await threeVoters(cluster);
      assert.equal(topicNames(cluster), ['t']);
      await allInSync(cluster);
      await assertReplicated(cluster, total);
      // With another voter dead, every change needs the vote of the new directory.
      await cluster.faults.kill(1);
      await cluster.admin.createTopic('u', { replicationFactor: 2 });
      await cluster.close();
      cluster = await Cluster.start({ dataDir });
      assert.equal(cluster.status().quorum.voters, [1, 2, 3]);
      assert.equal(topicNames(cluster).sort(), ['t', 'u']);
    } finally {
      await cluster.close();
    }
  }));

test('a cluster that has lost two of three broker directories does not start, and changes no file', () =>
  withDirectory(async (dataDir) => {
    const cluster = await Cluster.start({ brokers: 3, dataDir });
    try {
      await cluster.admin.createTopic('t', { replicationFactor: 3 });
      await cluster.producer().sendBatch('t', numbered(10));
    } finally {
      await cluster.close();
    }
    lose(dataDir, 1, 3);
    const before = readdirSync(dataDir, { recursive: true }).sort();
    const rejected = Cluster.start({ brokers: 3, dataDir });
    await assertRejected(rejected, 'DATA_DIRECTORY_INVALID', /brokers 1, 3/);
    assert.equal(readdirSync(dataDir, { recursive: true }).sort(), before);
    // The second start must not create a new cluster either.
    await assertRejected(Cluster.start({ brokers: 3, dataDir }), 'DATA_DIRECTORY_INVALID');
  }));

test('with one controller the other brokers have no vote, and the metadata can change without them', () =>
  withCluster({ controllers: 1, durability: 'os' }, async (cluster) => {
    const { voters, leaderId } = cluster.status().quorum;
    assert.equal(voters, [leaderId]);
    for (const id of [1, 2, 3].filter((each) => each !== leaderId)) await cluster.faults.kill(id);
    await cluster.admin.createTopic('u', { replicationFactor: 1 });
    await cluster.producer().send('u', { value: 'v' });
    assert.equal(cluster.status().quorum.voters, [leaderId]);
  }));

test('without a quorum the ISR cannot shrink, so a leader alone does not acknowledge acks=all', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const { leader, replicas } = partitionOf(cluster);
    const others = replicas.filter((id) => id !== leader);
    // Two of three voters die, so no metadata entry can remove them from the ISR.
    await Promise.all(others.map((id) => cluster.faults.kill(id)));
    let isAcknowledged = false;
    const sent = cluster
      .producer()
      .send('t', { value: '10' })
      .then(
        () => {
          isAcknowledged = true;
        },
        () => {},
      );
    await sleep(1_500);
    assert.is(isAcknowledged, false);
    assert.is(partitionOf(cluster).hwm, 10);
    for (const id of others) await cluster.faults.restart(id);
    await allInSync(cluster);
    await sent;
    await until('the record is committed', () => partitionOf(cluster).hwm >= 11);
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test.run();
