// What a broker leaves in its files when it closes, after starts that succeeded, failed, or were interrupted.

import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import { topicConfig } from '../../../src/engine/common/config.ts';
import type { OpenedReplica, PartitionAssignment } from '../../../src/engine/shared/control-messages.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { withDirectory } from '../data-directory/directory-fixtures.ts';
import { withBrokers } from './broker-fixtures.ts';

const TOPIC_ID = 'AAAAAAAAAAAAAAAAAAAAAA';
const MARKER = '.kafka_cleanshutdown';
const TABLES = [
  'recovery-point-offset-checkpoint',
  'log-start-offset-checkpoint',
  'replication-offset-checkpoint',
  'cleaner-offset-checkpoint',
];

function assignments(count: number, isKept: boolean, changes: object = {}): PartitionAssignment[] {
  return Array.from({ length: count }, (_, partition) => ({
    info: {
      id: partition,
      topic: 't',
      partition,
      replicas: [1],
      isr: [1],
      leader: 1,
      epoch: isKept ? 1 : 0,
      ...changes,
    },
    config: topicConfig({}),
    topicId: TOPIC_ID,
    isKept,
  }));
}

/** Runs a broker on a directory; the test closes it. */
function withBroker(path: string, run: (broker: Broker) => Promise<void>): Promise<void> {
  const logDirOf = () => ({ path, isTemporary: false });
  return withBrokers({ count: 1, durability: 'os', logDirOf }, (brokers) => run(brokers.get(1)));
}

/** Three partitions, in the state in which a killed process leaves them. */
async function killed(path: string): Promise<void> {
  await withBroker(path, async (broker) => {
    await broker.assign(assignments(3, false), new Map());
    await broker.close();
  });
  assert.ok(hasMarker(path), 'a broker that has opened all its logs closes cleanly');
  rmSync(join(path, MARKER));
  // Bytes that no broker would write, so that any write shows.
  writeFileSync(join(path, TABLES[2]), '0\n1\nt 0 7\n');
}

function hasMarker(path: string): boolean {
  return existsSync(join(path, MARKER));
}

function tableOf(path: string, name: string): string | undefined {
  return readdirSync(path).includes(name) ? readFileSync(join(path, name), 'utf8') : undefined;
}

function tables(path: string): (string | undefined)[] {
  return TABLES.map((name) => tableOf(path, name));
}

test('a broker that opened no log leaves its files as they were', () =>
  withDirectory(async (path) => {
    await killed(path);
    const before = tables(path);
    await withBroker(path, (broker) => broker.close());
    assert.equal([hasMarker(path), tables(path)], [false, before]);
    writeFileSync(join(path, MARKER), '{"version":0,"brokerEpoch":0}');
    await withBroker(path, async (broker) => {
      await broker.assign(assignments(3, true, { replicas: [2], isr: [2], leader: 2 }), new Map());
      await broker.close();
    });
    assert.equal([hasMarker(path), tables(path)], [true, before]);
  }));

testWithPosix('symbolic links for all users')(
  'a broker that could not open its checkpoints does not close cleanly, and leaves the others alone',
  () =>
    withDirectory(async (path) => {
      await killed(path);
      rmSync(join(path, TABLES[0]));
      // A link to itself cannot be opened, not even by root.
      symlinkSync(TABLES[0], join(path, TABLES[0]));
      const others = (): (string | undefined)[] => TABLES.slice(1).map((name) => tableOf(path, name));
      const before = others();
      await withBroker(path, async (broker) => {
        await broker.assign(assignments(3, true), new Map());
        await broker.close();
      });
      assert.equal([hasMarker(path), others()], [false, before]);
    }),
);

test('a broker that could not open a log does not close cleanly', () =>
  withDirectory(async (path) => {
    await killed(path);
    rmSync(join(path, 't-0'), { recursive: true });
    mkdirSync(join(path, 't-0', 'leader-epoch-checkpoint'), { recursive: true });
    const before = tables(path);
    await withBroker(path, async (broker) => {
      const [opened] = await broker.assign(assignments(1, true), new Map());
      assert.is(opened.state, 'offline');
      await broker.close();
    });
    assert.equal([hasMarker(path), tables(path)[2]], [false, before[2]]);
  }));

test('a broker that closes while it opens its logs finishes only the current one', () =>
  withDirectory(async (path) => {
    await killed(path);
    await withBroker(path, async (broker) => {
      const assigned = broker.assign(assignments(3, true), new Map());
      const [{ status }] = await Promise.allSettled([assigned, broker.close()]);
      assert.is(status, 'rejected', 'not all logs were opened');
      assert.is(broker.replicas.filter(Boolean).length, 1, 'only the current log is opened');
    });
    assert.not.ok(hasMarker(path));
    assert.match(tables(path)[2] ?? '', /^t 0 /m);
    let opened: readonly OpenedReplica[] = [];
    await withBroker(path, async (broker) => {
      opened = await broker.assign(assignments(3, true), new Map());
      await broker.close();
    });
    assert.equal(
      opened.map(({ state }) => state),
      ['online', 'online', 'online'],
    );
    assert.ok(hasMarker(path));
  }));

test.run();
