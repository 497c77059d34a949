// A replica of one partition with a log in memory, in the role that a test needs.
import { type TopicConfigInput, topicConfig } from '../../../../src/engine/common/config.ts';
import type { PartitionInfo, PartitionLog } from '../../../../src/engine/common/types.ts';
import { Replica } from '../../../../src/engine/core/replication/replica.ts';
import {
  nextOffset,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { stamp } from '../../../../src/engine/log/batch/stamp.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { encodeBatch } from '../../log/batch/record-batch-fixtures.ts';
import { newTestLog } from '../../log/log-fixtures.ts';

interface ReplicaOptions
  extends Partial<Pick<PartitionInfo, 'replicas' | 'isr' | 'eligible' | 'leader' | 'epoch'>> {
  readonly brokerId?: number;
  readonly config?: TopicConfigInput;
  /** How many records of this epoch its log holds at first. */
  readonly records?: number;
}

export function replicaOf(options: ReplicaOptions = {}): { replica: Replica; log: SegmentLog } {
  const { replicas = [1, 2, 3], isr = replicas, leader = 1, epoch = 0 } = options;
  const { brokerId = leader, config = {}, records = 0, eligible = [] } = options;
  const log = newTestLog();
  if (records > 0) append(log, epoch, records);
  const info: PartitionInfo = { id: 4, topic: 't', partition: 0, replicas, isr, eligible, leader, epoch };
  return { replica: new Replica(info, topicConfig(config), log, brokerId), log };
}

let written = 0;

/** Appends batches of one record each, with contents that no other batch has. */
export function append(log: PartitionLog, epoch: number, records = 1): void {
  for (let n = 0; n < records; n++) {
    const batch = encodeBatch([{ value: new TextEncoder().encode(`${written++}`.padEnd(20)) }]);
    writeBaseOffset(batch, 0, log.leo);
    writeLeaderEpoch(batch, 0, epoch);
    log.append(stamp(batch, 0, log.stampSeed), 0, batch.length);
  }
  log.flush();
}

/** Copies the batches after the end of `to`, as a follower does. */
export function copyFrom(from: PartitionLog, to: PartitionLog, batches: number): void {
  for (let n = 0; n < batches && to.leo < from.leo; n++) {
    const extent = from.read(to.leo, 1, from.leo);
    if (extent === undefined) return;
    const batch = Uint8Array.prototype.slice.call(extent.bytes, extent.from, extent.to);
    to.append(batch, 0, batch.length);
    to.flush();
  }
}

/** All batches of a log, in order. */
export function batchesOf(log: PartitionLog): Buffer[] {
  const batches: Buffer[] = [];
  for (let offset = log.logStart; offset < log.leo; ) {
    const extent = log.read(offset, 1, log.leo);
    if (extent === undefined) break;
    const batch = Buffer.from(Uint8Array.prototype.slice.call(extent.bytes, extent.from, extent.to));
    batches.push(batch);
    offset = nextOffset(batch, 0);
  }
  return batches;
}
