// Which batches a broker's part of a backup point has. test/cluster/backup.test.ts has the files.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BackupLinkError } from '../../../../src/engine/broker/storage/backup-links.ts';
import { readCrc } from '../../../../src/engine/log/batch/record-batch.ts';
import { stamp } from '../../../../src/engine/log/batch/stamp.ts';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

const EPOCH = 3;

function prepare(brokers: Brokers, id: number, marker: Int32Array, epoch = EPOCH): Promise<boolean> {
  return brokers.get(1).prepareBackupPoint('links', marker, [{ id, epoch, earlier: undefined }]);
}

test('the backup point has the batches from before the marker, and none from after it', () =>
  withBrokers({}, async (brokers) => {
    const [id, marker] = [brokers.addPartition(), new Int32Array(1)];
    assert.is(await prepare(brokers, id, marker), true);
    brokers.append(id);
    const { bytes } = brokers.replica(1, id).log;
    marker[0] = 1;
    brokers.append(id);
    const [{ ranges }] = brokers.get(1).takeBackupPoint() ?? [];
    assert.equal(ranges, [{ link: 'links/0', baseOffset: 0, position: 0, bytes }]);
  }));

test('a broker that does not lead in the expected epoch, before or at the marker, has no backup point', () =>
  withBrokers({}, async (brokers) => {
    const [id, marker] = [brokers.addPartition(), new Int32Array(1)];
    assert.is(await prepare(brokers, id, marker, EPOCH + 1), false);
    assert.is(await prepare(brokers, id, marker), true);
    await brokers.get(1).applyLeaderAndIsr([{ ...brokers.replica(1, id).info, leader: 2, epoch: EPOCH + 1 }]);
    marker[0] = 1;
    assert.is(brokers.get(1).takeBackupPoint(), undefined);
  }));

test('a backup point continues an earlier backup only if the log has its last batch', () =>
  withBrokers({}, async (brokers) => {
    const id = brokers.addPartition();
    for (let n = 0; n < 2; n++) brokers.append(id, 2);
    const log = brokers.bytes(1, id);
    const [crc, half] = [readCrc(stamp(log, 0, brokers.replica(1, id).log.stampSeed), 0), log.length / 2];
    for (const change of [undefined, { nextOffset: 1 }, { nextOffset: 5 }, { epoch: 2 }, { crc: crc + 1 }]) {
      const earlier = { nextOffset: 2, epoch: EPOCH, crc, ...change };
      await brokers.get(1).prepareBackupPoint('links', Int32Array.of(1), [{ id, epoch: EPOCH, earlier }]);
      const [{ isContinued, ranges }] = brokers.get(1).takeBackupPoint() ?? [];
      const [baseOffset, position] = change === undefined ? [2, half] : [0, 0];
      assert.is(isContinued, change === undefined);
      assert.equal(ranges, [{ link: 'links/0', baseOffset, position, bytes: log.length - position }]);
    }
  }));

test('a link that fails ends the backup, unless the segment is missing, which starts its repair', async () => {
  for (const [code, isMissing] of [
    ['EPERM', true],
    ['ENOENT', false],
    ['ENOENT', true],
  ] as const) {
    const disk: MemoryDisk = Object.assign(new MemoryDisk(), {
      link: (from: string) => {
        if (isMissing) disk.remove(from);
        throw new DiskError('link', from, code);
      },
    });
    await withBrokers({ count: 1, diskOf: () => disk }, async (brokers) => {
      brokers.append(brokers.addPartition());
      const outcome = await prepare(brokers, 0, new Int32Array(1)).catch((error) => error.constructor.name);
      const expected = code === 'ENOENT' && isMissing ? [false, 1] : [BackupLinkError.name, 0];
      assert.equal([outcome, brokers.counters(1).corruptSegments], expected);
    });
  }
});

test.run();
