// Corruption in a leader's ring, and invalid fetches of followers: the replicas end up equal all the same.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import {
  frameChecksum,
  RING_CHECK_WORD,
  RING_HEADER_BYTES,
  RING_PARTITION_WORD,
} from '../../../../src/engine/broker/replication/tail-ring.ts';
import {
  CRC_FROM,
  writeBaseOffset,
  writeCrc,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

const EPOCH = 3;

/** How a follower's replica fetch can differ from what its leader accepts. */
const invalidFetches: Record<
  string,
  { readonly epoch: number; readonly leo: number; readonly isFenced: boolean }
> = {
  'in an old leader epoch': { epoch: EPOCH - 1, leo: 0, isFenced: true },
  'in a newer leader epoch': { epoch: EPOCH + 1, leo: 0, isFenced: true },
  "from beyond the end of its leader's log": { epoch: EPOCH, leo: 50, isFenced: false },
};

for (const [name, { epoch, leo, isFenced }] of Object.entries(invalidFetches)) {
  test(`a follower that fetches ${name} is rejected and counted`, () =>
    withBrokers({}, async (brokers) => {
      const partition = brokers.addPartition({}, { 2: { epoch } });
      const replica = brokers.replica(2, partition);
      brokers.append(partition, 2);
      replica.log.restartAt(leo);
      replica.onTruncated();
      replica.switchSource('log');
      brokers.get(2).catchUp.switchToLog(replica);
      await brokers.settle();
      const { replicaFetchesRejected, replicaFetchesFenced } = brokers.counters(1);
      assert.ok(replicaFetchesRejected >= 1);
      assert.is(replicaFetchesFenced, isFenced ? replicaFetchesRejected : 0);
      assert.is(replica.log.leo, isFenced ? 0 : 2);
    }));
}

/** Corruption of a batch in the leader's ring. `sealed` makes the batch's checksum fit it. */
const corruptions: Record<string, (batch: Uint8Array) => void> = {
  'a flipped bit': (batch) => batch.fill(batch[70] ^ 4, 70, 71),
  'a wrong count': sealed((batch) => batch.fill(0x7f, 57, 61)),
  'a length that is not its own': (batch) => batch.fill(0xff, 11, 12),
  'a length beyond the ring': (batch) => batch.fill(0x7f, 8, 12),
  'an old format': sealed((batch) => batch.fill(0, 16, 17)),
  'a wrong epoch': (batch) => writeLeaderEpoch(batch, 0, EPOCH - 1),
  'a wrong offset': (batch) => writeBaseOffset(batch, 0, 1_000),
  'the offset of an earlier batch': (batch) => writeBaseOffset(batch, 0, 0),
};

/** Batches in valid frames that do not continue the follower's log. */
const invalidBatches: Record<string, (batch: Uint8Array) => void> = {
  'the epoch of a stale leader': (batch) => writeLeaderEpoch(batch, 0, EPOCH - 1),
  'a newer epoch': (batch) => writeLeaderEpoch(batch, 0, EPOCH + 1),
  'an offset that leaves a gap': (batch) => writeBaseOffset(batch, 0, 1_000),
};

function sealed(corrupt: (batch: Uint8Array) => void): (batch: Uint8Array) => void {
  return (batch) => {
    corrupt(batch);
    writeCrc(batch, 0, crc32cByTable(batch.subarray(CRC_FROM)));
  };
}

for (const [name, corrupt] of [...Object.entries(corruptions), ...Object.entries(invalidBatches)]) {
  test(`instead of a batch with ${name} in the ring the follower takes that of the leader's log`, () =>
    withBrokers({}, async (brokers) => {
      const partition = brokers.addPartition();
      const { batch, check } = published(brokers);
      corrupt(batch);
      if (name in invalidBatches) check();
      brokers.get(2).runOnce();
      assert.is(brokers.replica(2, partition).log.leo, 2);
      assert.is(brokers.get(2).table.loadLeo(partition), 2);
      assert.is(brokers.counters(2).corruptFrames, name in invalidBatches ? 0 : 1);
      assert.is(brokers.counters(2).outOfOrderFrames, name in invalidBatches ? 1 : 0);
      assert.is(brokers.replica(2, partition).source, 'log');
      brokers.get(1).runOnce();
      const leader = brokers.get(1);
      assert.ok(leader.table.loadHwm(partition) <= 2);
      await brokers.settle();
      assert.is(brokers.replica(2, partition).log.leo, 4);
      assert.ok(brokers.isEqual(partition));
      brokers.append(partition);
      await brokers.settle();
      assert.is(leader.table.loadHwm(partition), 5);
    }));
}

/** Corruption of the header of a frame, or to its length. */
const headers: Record<string, (words: Int32Array, other: number, length: Int32Array) => void> = {
  'another partition that has the same offsets': (words, other) => {
    words[RING_PARTITION_WORD] = other;
  },
  'an unknown partition': (words) => {
    words[RING_PARTITION_WORD] = 77;
  },
  'another time': (words) => {
    words[1] ^= 1 << 31;
  },
  'another check': (words) => {
    words[RING_CHECK_WORD] ^= 1;
  },
  'a length that no frame can have': (_words, _other, length) => {
    length[0] = 0x7fff_ffff;
  },
  'a wrong length': (_words, _other, length) => {
    length[0] -= 16;
  },
  'length 0': (_words, _other, length) => {
    length[0] = 0;
  },
  'the mark of a padding as its length': (_words, _other, length) => {
    length[0] = -1;
  },
};

for (const [name, corrupt] of Object.entries(headers)) {
  test(`after a frame with ${name} the follower reads the leader's log for all of its partitions`, () =>
    withBrokers({}, async (brokers) => {
      const partition = brokers.addPartition();
      const other = brokers.addPartition();
      brokers.append(other, 2);
      const { words, length } = published(brokers);
      corrupt(words, other, length);
      brokers.get(2).runOnce();
      for (const id of [partition, other]) {
        assert.is(brokers.replica(2, id).log.leo, 2);
        assert.is(brokers.replica(2, id).source, 'log');
      }
      assert.is(brokers.counters(2).corruptFrames, 1);
      assert.is(brokers.counters(2).ringOverruns, 0);
      brokers.append(other, 2, 300);
      await brokers.settle();
      for (const id of [partition, other]) {
        assert.is(brokers.get(1).table.loadHwm(id), 4);
        assert.is(brokers.replica(2, id).source, 'ring');
        assert.ok(brokers.isEqual(id));
      }
      assert.is(brokers.counters(2).corruptFrames, 1);
    }));
}

interface Published {
  readonly batch: Uint8Array;
  /** The frame's header, which lies before the batch. */
  readonly words: Int32Array;
  /** The frame's length, which the ring keeps before the header. */
  readonly length: Int32Array;
  /** Computes the header's check again. */
  check(): void;
}

/**
 * Appends two records that the follower takes, and a batch of two more that it has not read yet. Returns the
 * place of that batch in the ring. The leader has written it to its own log already.
 */
function published(brokers: Brokers): Published {
  brokers.append(0, 2);
  brokers.get(2).runOnce();
  const from = brokers.get(1).ring.position;
  brokers.append(0, 2);
  const { bytes, int32 } = brokers.arena;
  const { log } = brokers.replica(1, 0);
  const {
    bytes: stored,
    from: begin,
    to,
  } = log.read(2, 1, log.leo) as NonNullable<ReturnType<typeof log.read>>;
  const needle = Buffer.from(Uint8Array.prototype.slice.call(stored, begin, to));
  const ring = Buffer.from(bytes.buffer, 0, bytes.length);
  for (let at = ring.indexOf(needle); at !== -1; at = ring.indexOf(needle, at + 1)) {
    if (at % RING_HEADER_BYTES !== 0 || at <= from) continue;
    const frame = at - RING_HEADER_BYTES;
    const words = int32.subarray(frame / 4, at / 4);
    const check = (): void => {
      words[RING_CHECK_WORD] = frameChecksum(int32, frame, RING_HEADER_BYTES + needle.length);
    };
    const length = int32.subarray(frame / 4 - 2, frame / 4 - 1);
    return { batch: bytes.subarray(at, at + needle.length), words, length, check };
  }
  throw new Error('the batch is not in the ring');
}

test.run();
