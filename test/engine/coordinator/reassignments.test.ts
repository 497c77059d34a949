// Requests of administrators about reassignments that change meanwhile.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Reassignments } from '../../../src/engine/coordinator/reassignments.ts';
import type { Command } from '../../../src/engine/core/metadata/commands.ts';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { TestCluster } from '../core/metadata/fixtures.ts';

const LIMIT_MS = 1_000;

function endMove(metadata: TestCluster, partition: number): void {
  const { id, leader, epoch, partitionEpoch } = metadata.partition('t', partition);
  const isr = [1, 2, 3, 4].map((broker) => ({ broker, epoch: metadata.epochOf(broker) }));
  const proposal = { partition: id, leaderEpoch: epoch, partitionEpoch, isr };
  metadata.run({ type: 'alter-isr', broker: leader, epoch: metadata.epochOf(leader), ...proposal });
}

/**
 * Two partitions that move to the fourth broker. The first one arrives before the next command is decided.
 */
function movingPartitions(): { readonly metadata: TestCluster; readonly reassignments: Reassignments } {
  const metadata = new TestCluster(4);
  metadata.createTopic('t', [
    [1, 2, 3],
    [1, 2, 3],
  ]);
  const targets = [0, 1].map((partition) => ({ topic: 't', partition, replicas: [1, 2, 4] }));
  metadata.run({ type: 'reassign', targets, throttle: undefined });
  let meanwhile = (): void => endMove(metadata, 0);
  const submit = async (command: Command): Promise<unknown> => {
    meanwhile();
    meanwhile = () => undefined;
    return metadata.run(command);
  };
  const cluster = {
    clock: systemClock,
    changes: { submit },
    metadata,
  } as never;
  return { metadata, reassignments: new Reassignments(cluster) };
}

test('cancelling all reassignments ignores one that ends meanwhile', async () => {
  const { metadata, reassignments } = movingPartitions();
  await reassignments.cancel(undefined, LIMIT_MS);
  assert.equal(metadata.partition('t', 0).replicas, [1, 2, 4]);
  assert.equal(metadata.partition('t', 1).replicas, [1, 2, 3]);
  assert.equal(reassignments.list(), []);
});

test('cancelling reassignments by name fails as a whole if one of them has ended', async () => {
  const { metadata, reassignments } = movingPartitions();
  const named = [0, 1].map((partition) => ({ topic: 't', partition }));
  await reassignments.cancel(named, LIMIT_MS).then(
    () => assert.unreachable('a reassignment that had ended was cancelled'),
    (error) => assert.is(error.code, 'NO_REASSIGNMENT_IN_PROGRESS'),
  );
  assert.equal(metadata.partition('t', 1).adding, [4]);
});

test.run();
