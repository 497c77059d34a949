import { parentPort, workerData } from 'node:worker_threads';
import {
  ChannelReader,
  ChannelWriter,
  loadPosition,
  RingReader,
  RingWriter,
  Sleeper,
  storePosition,
  wakeSleeper,
} from '../../native-free/sharedarraybuffer-utils/index.ts';
import { CRC_FROM, copyBytes, readCrc, writeCrc } from '../../src/engine/log/batch/record-batch.ts';
import { ArenaView, createKernels } from '../../src/engine/shared/arena.ts';
import { LIMIT_CHANNEL_BYTES, LIMIT_RING_BYTES, type LimitThreadData } from './limit.ts';

const { memory, module, workspace, role, index, addresses, template } = workerData as LimitThreadData;
const arena = new ArenaView(memory);
const kernels = createKernels(arena, workspace, module);
const { buffer, bytes, int32 } = arena;
const { valuesAt, values } = template;
const batch = Buffer.from(template.bytes);
const { length } = batch;

/** How many batches a follower may lag: half a ring, so that the leader never overtakes it. */
const MAX_LAG_BATCHES = Math.floor(LIMIT_RING_BYTES / 2 / length);

function wake(bell: number): void {
  wakeSleeper(int32, bell / 4);
}

function taken(replica: number): number {
  return loadPosition(int32, addresses.taken[replica] / 4);
}

function publishTaken(count: number): void {
  storePosition(int32, addresses.taken[index] / 4, count);
}

function slowest(): number {
  let least = taken(0);
  for (let replica = 1; replica < addresses.taken.length; replica++) least = Math.min(least, taken(replica));
  return least;
}

function check(at: number): void {
  if (kernels.crc32c(at + CRC_FROM, length - CRC_FROM) !== readCrc(bytes, at))
    throw new Error('a batch is corrupt');
}

/** Copies the values from separate arrays, as a producer does with those of its caller. */
function gather(): void {
  for (let record = 0; record < valuesAt.length; record++) {
    batch.set(values[record % values.length], valuesAt[record]);
  }
}

function produce(): void {
  const channel = new ChannelWriter(buffer, addresses.channel, LIMIT_CHANNEL_BYTES);
  const [own, leader] = addresses.bells;
  const sleeper = new Sleeper(int32, own / 4);
  let sent = 0;
  parentPort?.on('message', ({ durationMs }: { durationMs: number }) => {
    const first = sent;
    const startedMs = performance.now();
    while (performance.now() - startedMs < durationMs) {
      sleeper.sleepSync(() => channel.hasCapacity(length));
      const at = channel.reserve(length);
      gather();
      copyBytes(bytes, at, batch);
      writeCrc(bytes, at, kernels.crc32c(at + CRC_FROM, length - CRC_FROM));
      channel.commit();
      channel.publish();
      sent++;
      wake(leader);
    }
    sleeper.sleepSync(() => slowest() === sent);
    parentPort?.postMessage({ batches: sent - first, elapsedMs: performance.now() - startedMs });
  });
}

function lead(): void {
  const channel = new ChannelReader(buffer, addresses.channel, LIMIT_CHANNEL_BYTES);
  const tail = new RingWriter(buffer, addresses.rings[0], LIMIT_RING_BYTES);
  const [producer, own, ...followers] = addresses.bells;
  const sleeper = new Sleeper(int32, own / 4);
  const followersKeepUp = (): boolean => {
    for (let replica = 1; replica < addresses.taken.length; replica++) {
      if (taken(replica) < count - MAX_LAG_BATCHES) return false;
    }
    return true;
  };
  let count = 0;
  for (;;) {
    sleeper.sleepSync(() => channel.hasWork() && followersKeepUp());
    if (!channel.next()) continue;
    check(channel.offset);
    const at = tail.reserve(length);
    bytes.copyWithin(at, channel.offset, channel.offset + length);
    tail.commit();
    tail.publish();
    for (const follower of followers) wake(follower);
    channel.release();
    publishTaken(++count);
    wake(producer);
  }
}

function follow(): void {
  const tail = new RingReader(buffer, addresses.rings[0], LIMIT_RING_BYTES, 0);
  const copy = new RingWriter(buffer, addresses.rings[index], LIMIT_RING_BYTES);
  const [producer, leader] = addresses.bells;
  const sleeper = new Sleeper(int32, addresses.bells[index + 1] / 4);
  let count = 0;
  for (;;) {
    sleeper.sleepSync(() => tail.hasWork());
    while (tail.next()) {
      check(tail.offset);
      const at = copy.reserve(length);
      bytes.copyWithin(at, tail.offset, tail.offset + length);
      copy.commit();
      if (!tail.intact()) throw new Error('the leader has overtaken a follower');
      copy.publish();
      publishTaken(++count);
    }
    wake(leader);
    wake(producer);
  }
}

parentPort?.postMessage('ready');
if (role === 'producer') produce();
else if (role === 'leader') lead();
else follow();
