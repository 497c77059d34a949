// Changes of topics whose outcome is unknown at first, or whose turn does not come in time.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';
import type { BrokerState } from '../../../src/engine/common/status-types.ts';
import { PendingChanges } from '../../../src/engine/coordinator/metadata/pending-changes.ts';
import { TopicChanges } from '../../../src/engine/coordinator/topic-changes.ts';
import type { Command, CompleteCreation } from '../../../src/engine/core/metadata/commands.ts';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { assertRejected } from '../client/error-assertions.ts';

/**
 * One topic and no broker. The quorum does not respond in time; `settled` decides whether the topic was
 * deleted.
 */
function undecidedChanges(settled: (committed: Set<string>) => Promise<void>): {
  changes: TopicChanges;
  removed: string[];
} {
  const committed = new Set(['t']);
  const removed: string[] = [];
  const topics = {
    has: (name: string) => committed.has(name),
    known: (name: string) => (committed.has(name) ? { name, topicId: 'id', partitions: [] } : undefined),
    hide: () => undefined,
  };
  const cluster = {
    clock: systemClock,
    topics,
    brokers: { all: [] },
    metadata: {
      submit: () => Promise.reject(new TidemarkError('REQUEST_TIMED_OUT', 'The outcome is unknown.')),
      settled: () => settled(committed),
    },
    listeners: new Set([{ topicsChanged: (_: unknown, names: readonly string[]) => removed.push(...names) }]),
  };
  return { changes: new TopicChanges(cluster as never), removed };
}

test('a change that turns out to be committed is completed, however long its outcome was unknown', async () => {
  let checks = 0;
  const { changes, removed } = undecidedChanges(async (written) => {
    if (++checks < 3) throw new TidemarkError('NOT_CONTROLLER', 'No leader.');
    written.delete('t');
  });
  await changes.delete('t', 5_000);
  assert.is(checks, 3);
  assert.equal(removed, ['t']);
});

test('a change that turns out not to be committed fails with its first error', async () => {
  const { changes, removed } = undecidedChanges(() => Promise.resolve());
  await assertRejected(changes.delete('t', 5_000), 'REQUEST_TIMED_OUT');
  assert.equal(removed, []);
});

test('a caller gets its response in time, and a change behind an unfinished one does not begin', async () => {
  const { changes, removed } = undecidedChanges(() => new Promise(() => undefined));
  const first = assertRejected(changes.delete('t', 50), 'REQUEST_TIMED_OUT');
  const second = assertRejected(changes.delete('t', 60), 'NOT_CONTROLLER');
  await Promise.all([first, second]);
  assert.equal(removed, []);
});

test('a topic that was created again is not deleted by the id of the old one', async () => {
  const { changes, removed } = undecidedChanges((written) => Promise.resolve(void written.delete('t')));
  await assertRejected(changes.delete('t', 5_000, 'old'), 'UNKNOWN_TOPIC_ID');
  assert.equal(removed, []);
  assert.is(await changes.delete('t', 5_000, 'id'), 'id');
});

interface Creation {
  readonly changes: TopicChanges;
  readonly broker: { state: BrokerState };
  /** The requests that the broker got. */
  readonly requests: string[];
}

/**
 * One broker that creates logs as `assign` says. With a `rejection`, nothing that was created can be deleted
 * again.
 */
function creationOn(assign: () => Promise<unknown>, rejection?: ErrorCode): Creation {
  /** Maps each topic to the number of partitions. */
  const committed = new Map<string, number>();
  const requests: string[] = [];
  const request = ({ type }: { type: string }): Promise<void> => {
    requests.push(type);
    return Promise.resolve();
  };
  let isNew = true;
  const broker = { id: 1, state: 'running' as BrokerState, isAlive: true, hasEnded: false, request };
  const cluster = {
    clock: systemClock,
    topics: {
      has: (name: string) => committed.has(name),
      known: (name: string) => {
        const count = committed.get(name);
        if (count === undefined) return undefined;
        const partitions = Array.from({ length: count }, (_, id) => ({ id, partition: id, replicas: [1] }));
        return { name, topicId: 'id', config: {}, partitions };
      },
    },
    brokers: {
      all: [{ handle: broker }],
      assign,
    },
    availability: { isLive: () => true, isDraining: () => false },
    changes: {
      get isClosing() {
        return rejection === 'CLOSED' && committed.size > 0;
      },
      change: async (commandOf: () => CompleteCreation) => {
        isNew = rejection === 'CLOSED' || !commandOf().creators.includes(1);
      },
    },
    loads: { refresh: () => Promise.resolve() },
    lifecycle: { fenceAllLost: () => Promise.resolve() },
    metadata: {
      pending: new PendingChanges(systemClock),
      image: { partition: () => ({ isNew }) },
      submit: (command: Command) => {
        if (command.type === 'create-topic') committed.set(command.name, 1);
        else if (command.type === 'create-partitions') committed.set(command.topic, command.count);
        else if (rejection !== undefined) return Promise.reject(new TidemarkError(rejection, 'No leader.'));
        else if (command.type === 'remove-partitions') committed.set(command.topic, command.count);
        else if (command.type === 'delete-topic') committed.delete(command.name);
        return Promise.resolve();
      },
    },
  };
  return { changes: new TopicChanges(cluster as never), broker, requests };
}

const topic = { partitions: 1, replicationFactor: 1 };
const died = () => Promise.reject(new TidemarkError('BROKER_FAILED', 'A broker has died.'));

test('a topic that could not be created is deleted again, from its brokers too', async () => {
  const { changes, requests } = creationOn(died);
  await assertRejected(changes.create('t', topic, 5_000), 'BROKER_FAILED');
  assert.equal(requests, ['remove']);
});

test('a topic that could be neither created nor deleted keeps its logs, and the caller gets a timeout', async () => {
  const { changes, requests } = creationOn(died, 'NOT_CONTROLLER');
  await assertRejected(changes.create('t', topic, 60), 'REQUEST_TIMED_OUT');
  assert.equal(requests, []);
});

test('a creation that is interrupted by close() stays committed, for the next start to complete', async () => {
  const { changes, requests } = creationOn(died, 'CLOSED');
  await assertRejected(changes.create('t', topic, 5_000), 'CLOSED');
  assert.equal(requests, []);
});

test('a creation succeeds only once its completion is committed', async () => {
  const created = () => Promise.resolve(new Map([[1, new Map([[0, { id: 0, state: 'online' }]])]]));
  await creationOn(created).changes.create('t', topic, 5_000);
  await assertRejected(creationOn(created, 'CLOSED').changes.create('t', topic, 5_000), 'CLOSED');
});

test('a topic whose brokers have all died is created again on others', async () => {
  const none = new Map([[2, new Map()]]);
  const created = new Map([[1, new Map([[0, { id: 0, state: 'online' }]])]]);
  const findings = [none, none, created];
  const { changes, requests } = creationOn(() => Promise.resolve(findings.shift()));
  await changes.create('t', topic, 5_000);
  assert.equal(findings, []);
  assert.equal(requests, ['remove', 'remove']);
});

test('new partitions whose brokers have all died are created again on others, or not at all', async () => {
  const found = (...ids: number[]) => new Map([[1, new Map(ids.map((id) => [id, { id, state: 'online' }]))]]);
  const findings = [found(0), found(), found(1, 2)];
  const { changes, requests } = creationOn(() => Promise.resolve(findings.shift() ?? found()));
  await changes.create('t', topic, 5_000);
  await changes.createPartitions('t', 3);
  assert.equal([findings, requests], [[], ['remove']]);
  await assertRejected(changes.createPartitions('t', 4, { timeoutMs: 50 }), 'BROKER_FAILED');
  await assertRejected(changes.createPartitions('t', 3), 'INVALID_PARTITIONS');
});

test('a topic waits for the return of a broker if all are fenced, but not if all have ended', async () => {
  const created = new Map([[1, new Map([[0, { id: 0, state: 'online' }]])]]);
  const { changes, broker } = creationOn(() => Promise.resolve(created));
  broker.state = 'closed';
  await assertRejected(changes.create('t', topic, 5_000), 'INVALID_REPLICATION_FACTOR');
  broker.state = 'fenced';
  await assertRejected(changes.create('t', topic, 300), 'INVALID_REPLICATION_FACTOR');
  const creation = changes.create('t', topic, 5_000);
  broker.state = 'running';
  assert.is((await creation).name, 't');
});

test.run();
