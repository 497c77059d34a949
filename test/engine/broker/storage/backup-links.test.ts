// Which batches a broker's part of a cut has. test/cluster/backup.test.ts has the files.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

const EPOCH = 3;

function prepare(brokers: Brokers, id: number, marker: Int32Array, epoch = EPOCH): Promise<boolean> {
  return brokers.get(1).prepareCut('links', marker, [{ id, epoch, earlier: undefined }]);
}

test('the cut has the batches from before the marker, and none from after it', () =>
  withBrokers({}, async (brokers) => {
    const [id, marker] = [brokers.addPartition(), new Int32Array(1)];
    assert.is(await prepare(brokers, id, marker), true);
    brokers.append(id);
    const { bytes } = brokers.replica(1, id).log;
    marker[0] = 1;
    brokers.append(id);
    const [{ ranges }] = brokers.get(1).takeCut() ?? [];
    assert.equal(ranges, [{ link: 'links/0', baseOffset: 0, position: 0, bytes }]);
  }));

test('a broker that does not lead in the expected epoch, before or at the marker, has no cut', () =>
  withBrokers({}, async (brokers) => {
    const [id, marker] = [brokers.addPartition(), new Int32Array(1)];
    assert.is(await prepare(brokers, id, marker, EPOCH + 1), false);
    assert.is(await prepare(brokers, id, marker), true);
    await brokers.get(1).applyLeaderAndIsr([{ ...brokers.replica(1, id).info, leader: 2, epoch: EPOCH + 1 }]);
    marker[0] = 1;
    assert.is(brokers.get(1).takeCut(), undefined);
  }));

test.run();
