import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../../src/engine/common/errors.ts';
import { RESTORE_EPOCH_GAP } from '../../../../src/engine/common/limits.ts';
import { apply } from '../../../../src/engine/core/metadata/apply.ts';
import type { Command } from '../../../../src/engine/core/metadata/commands.ts';
import { decide, decideAll } from '../../../../src/engine/core/metadata/controller.ts';
import { decodeRecords } from '../../../../src/engine/core/metadata/decode-records.ts';
import { emptyImage } from '../../../../src/engine/core/metadata/image.ts';
import { encodeRecords } from '../../../../src/engine/core/metadata/records.ts';
import { TestCluster, TestWorld, uuidOf } from './fixtures.ts';

test('a cluster is created once', () => {
  const cluster = new TestCluster(0);
  assert.is(cluster.image.clusterId, 'test');
  assert.equal(cluster.recordsOf({ type: 'create-cluster', clusterId: 'test' }), []);
  const other = { type: 'create-cluster', clusterId: 'other' } as const;
  cluster.rejects(other, 'INVALID_ARGUMENT', /cluster test, not to other/);
  for (const clusterId of ['', 'a b', 'x'.repeat(65), 7]) {
    cluster.rejects({ type: 'create-cluster', clusterId } as Command, 'INVALID_ARGUMENT', /id of a cluster/);
  }
});

test('a restore skips leader epochs once, and another restore of the backup gets other epochs and producer ids', () => {
  const [one, other] = ['one', 'other'].map((clusterId) => {
    const cluster = new TestCluster(3);
    cluster.createTopic();
    const allocate = { type: 'allocate-producer-ids', broker: 1, epoch: cluster.epochOf(1) } as const;
    cluster.run(allocate);
    const command = { type: 'create-cluster', clusterId, mayReplaceId: true } as const;
    cluster.run(command);
    assert.equal([cluster.image.clusterId, cluster.recordsOf(command)], [clusterId, []]);
    assert.ok(cluster.partition().epoch >= RESTORE_EPOCH_GAP);
    return { epoch: cluster.partition().epoch, producerId: cluster.run(allocate).first };
  });
  assert.is.not(one.epoch, other.epoch);
  assert.is.not(one.producerId, other.producerId);
});

test('every other command is rejected before the cluster exists', () => {
  const decision = decide(emptyImage, { type: 'create-topic', name: 't' }, new TestWorld());
  assert.is(decision.rejection?.code, 'INVALID_ARGUMENT');
  assert.equal(decision.records, []);
});

test('commands of one group see the changes of those before them, and rejected ones change nothing', () => {
  const cluster = new TestCluster(3);
  const commands: Command[] = [
    { type: 'create-topic', name: 'a' },
    { type: 'create-topic', name: 'a' },
    { type: 'create-partitions', topic: 'a', count: 2 },
    { type: 'delete-topic', name: 'b' },
    { type: 'create-topic', name: 'b' },
  ];
  const { records, decisions } = decideAll(cluster.image, commands, cluster.world);
  assert.equal(
    decisions.map(({ rejection }) => (rejection as TidemarkError | undefined)?.code),
    [undefined, 'TOPIC_ALREADY_EXISTS', undefined, 'UNKNOWN_TOPIC_OR_PARTITION', undefined],
  );
  assert.is(cluster.image.fields.topics.size, 0);
  const after = apply(cluster.image, records, cluster.image.offset + 1, 1);
  assert.equal(after.topic('a')?.partitions, [0, 1]);
  assert.equal(after.topic('b')?.partitions, [2]);
});

test('a bug is thrown, and not returned as a rejection', () => {
  const world = new TestWorld();
  world.newUuid = () => {
    throw new RangeError('no more randomness');
  };
  const { image } = new TestCluster(1);
  assert.throws(() => decide(image, { type: 'create-topic', name: 't' }, world), /no more randomness/);
});

test('a bug in one of several commands does not affect the others', () => {
  const { image, world } = new TestCluster(1);
  let isFirst = true;
  const { newUuid } = world;
  world.newUuid = () => {
    if (!isFirst) return newUuid.call(world);
    isFirst = false;
    throw new RangeError('no more randomness');
  };
  const commands: Command[] = [
    { type: 'create-topic', name: 'a' },
    { type: 'create-topic', name: 'b' },
  ];
  const { records, decisions } = decideAll(image, commands, world);
  assert.instance(decisions[0].rejection, RangeError);
  assert.is(decisions[1].rejection, undefined);
  assert.equal(
    records.map(({ type }) => type),
    ['topic', 'partition'],
  );
});

test('a record that could not be read again is rejected, and the other commands are carried out', () => {
  const cluster = new TestCluster(1);
  const credential = {
    mechanism: 'SCRAM-SHA-256',
    iterations: 4_096,
    storedKey: 'aa',
    serverKey: 'aa',
  } as const;
  const alter = (salt: string): Command => ({
    type: 'alter-user',
    name: 'a',
    set: [{ ...credential, salt }],
    remove: [],
  });
  const { records, decisions } = decideAll(cluster.image, [alter('no base64!'), alter('aa')], cluster.world);
  assert.equal(
    decisions.map(({ rejection }) => (rejection as TidemarkError | undefined)?.code),
    ['INVALID_ARGUMENT', undefined],
  );
  assert.equal(decodeRecords(encodeRecords(records), 'a test'), records);
  assert.is(records.length, 1);
});

/** One valid command of each type. */
function validCommands(cluster: TestCluster): Command[] {
  const { epoch } = cluster.image.broker(1) ?? { epoch: -1 };
  const { id, epoch: leaderEpoch, partitionEpoch } = cluster.image.partitionOf('t', 0) ?? { id: -1 };
  const ofBroker = { broker: 1, epoch };
  const registration = { broker: 9, directoryId: uuidOf('nine'), rack: 'r' };
  return [
    { type: 'create-cluster', clusterId: 'test' },
    { type: 'register-broker', ...registration },
    { type: 'start-cluster', brokers: [registration], found: new Map() },
    { type: 'fence-broker', ...ofBroker },
    { type: 'unfence-broker', ...ofBroker },
    { type: 'shut-down-broker', ...ofBroker },
    { type: 'remove-broker', broker: 3 },
    { type: 'create-topic', name: 'n', partitions: 1, replicationFactor: 1, config: {}, validateOnly: false },
    { type: 'create-topic', name: 'n', assignments: [[1, 2]] },
    { type: 'delete-topic', name: 't' },
    { type: 'create-partitions', topic: 't', count: 2, assignments: [[1]], validateOnly: false },
    { type: 'alter-topic-config', topic: 't', set: { 'retention.ms': 1 }, remove: ['segment.bytes'] },
    { type: 'alter-broker-config', broker: -1, set: { 'retention.ms': 1 }, remove: ['segment.bytes'] },
    {
      type: 'alter-isr',
      ...ofBroker,
      partition: id,
      leaderEpoch: leaderEpoch as number,
      partitionEpoch: partitionEpoch as number,
      isr: [ofBroker],
    },
    { type: 'elect-leader', topic: 't', partition: 0 },
    { type: 'end-reassignments' },
    { type: 'balance-leaders' },
    { type: 'allocate-producer-ids', ...ofBroker },
  ];
}

const JUNK: readonly unknown[] = [
  null,
  -1,
  0.5,
  Number.NaN,
  '',
  'length',
  '__proto__',
  true,
  7n,
  Symbol('s'),
  {},
  [],
  [null],
  [[null]],
  [[]],
  [{}],
  new Map(),
  () => 1,
];

test('any malformed command is decided or rejected with a code', () => {
  const cluster = new TestCluster(3);
  cluster.run({ type: 'create-topic', name: 't', assignments: [[1]] });
  let rejected = 0;
  const mangled: unknown[] = [...JUNK, { type: 'no-such-command' }];
  for (const command of validCommands(cluster)) {
    for (const name of Object.keys(command)) {
      const { [name as 'type']: _, ...without } = command;
      mangled.push(without);
      for (const junk of JUNK) mangled.push({ ...command, [name]: junk });
    }
  }
  for (const command of mangled) {
    const label = `${(command as Command | null)?.type?.toString()} ${Object.entries(command ?? {}).map(([name, value]) => `${name} ${String(value)}`)}`;
    try {
      const { rejection, records } = decide(cluster.image, command as Command, cluster.world);
      if (rejection === undefined) continue;
      assert.instance(rejection, TidemarkError);
      assert.equal(records, []);
      rejected += 1;
    } catch (error) {
      assert.unreachable(`${label}: ${(error as Error).stack}`);
    }
  }
  assert.ok(rejected > 300, `${rejected} rejected`);
});

test('a command without a target is rejected as not retriable', () => {
  const cluster = new TestCluster(1);
  for (const type of ['delete-topic', 'create-topic', 'alter-topic-config', 'elect-leader'] as const)
    cluster.rejects({ type } as Command, 'INVALID_TOPIC_EXCEPTION');
  cluster.rejects({ type: 'remove-broker' } as Command, 'BROKER_ID_NOT_REGISTERED');
  const assignments = [[null]] as unknown as number[][];
  cluster.rejects({ type: 'create-topic', name: 'a', assignments }, 'INVALID_REPLICA_ASSIGNMENT');
});

test.run();
