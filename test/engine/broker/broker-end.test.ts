// What a broker leaves in its files when it closes, after starts that succeeded, failed, or were interrupted.

import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { LOGS_CHECKPOINT_FILE } from '../../../src/engine/log/files/logs-checkpoint.ts';
import { FileDisk } from '../../../src/engine/platform/file-disk.ts';
import type { OpenedReplica, PartitionAssignment } from '../../../src/engine/shared/control-messages.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { withDirectory } from '../data-directory/directory-fixtures.ts';
import { putCheckpoint } from '../log/partition-fixtures.ts';
import { directoryOfT, withBrokers } from './broker-fixtures.ts';

const TOPIC_ID = 'AAAAAAAAAAAAAAAAAAAAAA';
const MARKER = 'closed-logs-checkpoint';

function assignments(count: number, isExisting: boolean, changes: object = {}): PartitionAssignment[] {
  return Array.from({ length: count }, (_, partition) => ({
    info: {
      id: partition,
      topic: 't',
      partition,
      replicas: [1],
      isr: [1],
      leader: 1,
      epoch: isExisting ? 1 : 0,
      ...changes,
    },
    config: topicConfig({}),
    topicId: TOPIC_ID,
    isExisting,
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
  putCheckpoint(new FileDisk(path), '', { [directoryOfT()]: { epoch: 7 } });
}

function hasMarker(path: string): boolean {
  return existsSync(join(path, MARKER));
}

function checkpointOf(path: string): string {
  return readFileSync(join(path, LOGS_CHECKPOINT_FILE), 'utf8');
}

test('a broker that opened no log leaves its files as they were', () =>
  withDirectory(async (path) => {
    await killed(path);
    const before = checkpointOf(path);
    await withBroker(path, (broker) => broker.close());
    assert.equal([hasMarker(path), checkpointOf(path)], [false, before]);
    writeFileSync(join(path, MARKER), '');
    await withBroker(path, async (broker) => {
      await broker.assign(assignments(3, true, { replicas: [2], isr: [2], leader: 2 }), new Map());
      await broker.close();
    });
    assert.equal([hasMarker(path), checkpointOf(path)], [true, before]);
  }));

testWithPosix('symbolic links for all users')(
  'a broker that could not open its checkpoint does not close cleanly',
  () =>
    withDirectory(async (path) => {
      await killed(path);
      rmSync(join(path, LOGS_CHECKPOINT_FILE));
      // A link to itself cannot be opened, not even by root.
      symlinkSync(LOGS_CHECKPOINT_FILE, join(path, LOGS_CHECKPOINT_FILE));
      await withBroker(path, async (broker) => {
        await broker.assign(assignments(3, true), new Map());
        await broker.close();
      });
      assert.not.ok(hasMarker(path));
    }),
);

test('a broker that could not open a log does not close cleanly', () =>
  withDirectory(async (path) => {
    await killed(path);
    rmSync(join(path, directoryOfT()), { recursive: true });
    mkdirSync(join(path, directoryOfT(), 'leader-epoch-checkpoint'), { recursive: true });
    const before = checkpointOf(path);
    await withBroker(path, async (broker) => {
      const [opened] = await broker.assign(assignments(1, true), new Map());
      assert.is(opened.state, 'offline');
      await broker.close();
    });
    assert.equal([hasMarker(path), checkpointOf(path)], [false, before]);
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
    assert.match(checkpointOf(path), directoryOfT());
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
