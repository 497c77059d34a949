// The other thread of shared-memory.ts, and the memory layout that both use.
import { isMainThread, parentPort, workerData } from 'node:worker_threads';
import {
  ChannelWriter,
  loadPosition,
  RingWriter,
  Sleeper,
  wakeSleeper,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';

/** Word indexes in the buffer. "Our" side is the measuring thread. The queue begins at byte AT. */
export const OUR_BELL = 0;
export const THEIR_BELL = 32;
export const OUR_COUNTER = 64;
export const THEIR_COUNTER = 96;
export const AT = 512;
export const CAPACITY = 1 << 20;

export interface WorkerTask {
  buffer: SharedArrayBuffer;
  role: 'channel' | 'ring' | 'bell sync' | 'bell async';
  rounds: number;
  size: number;
}

function sendThroughChannel({ buffer, rounds, size }: WorkerTask): void {
  const int32 = new Int32Array(buffer);
  const writer = new ChannelWriter(buffer, AT, CAPACITY);
  const sleeper = new Sleeper(int32, THEIR_BELL);
  const hasCapacity = (): boolean => writer.freeBytes >= CAPACITY / 2;
  for (let round = 1; round <= rounds; round += 1) {
    let offset = writer.reserve(size, round);
    while (offset === -1) {
      writer.publish();
      wakeSleeper(int32, OUR_BELL);
      sleeper.sleepSync(hasCapacity);
      offset = writer.reserve(size, round);
    }
    int32[offset / 4] = round;
    writer.commit();
    if (round % 64 !== 0) continue;
    writer.publish();
    wakeSleeper(int32, OUR_BELL);
  }
}

/** Writes messages into a ring. It follows the position that the reader stores, so that it never overtakes the reader. */
function sendThroughRing({ buffer, rounds, size }: WorkerTask): void {
  const int32 = new Int32Array(buffer);
  const writer = new RingWriter(buffer, AT, CAPACITY);
  const sleeper = new Sleeper(int32, THEIR_BELL);
  const ahead = (): number => writer.position - loadPosition(int32, THEIR_COUNTER);
  const hasCaughtUp = (): boolean => ahead() <= CAPACITY / 4;
  for (let round = 1; round <= rounds; round += 1) {
    const offset = writer.reserve(size, round);
    int32[offset / 4] = round;
    writer.commit();
    if (round % 64 !== 0) continue;
    writer.publish();
    wakeSleeper(int32, OUR_BELL);
    if (ahead() > CAPACITY / 2) sleeper.sleepSync(hasCaughtUp);
  }
}

async function echoBells({ buffer, role, rounds }: WorkerTask): Promise<void> {
  const int32 = new Int32Array(buffer);
  const sleeper = new Sleeper(int32, THEIR_BELL);
  const keepAlive = setInterval(() => {}, 1000);
  let round = 1;
  const isRequested = (): boolean => Atomics.load(int32, THEIR_COUNTER) === round;
  for (; round <= rounds; round += 1) {
    if (role === 'bell sync') sleeper.sleepSync(isRequested);
    else await sleeper.sleep(isRequested);
    Atomics.store(int32, OUR_COUNTER, round);
    wakeSleeper(int32, OUR_BELL);
  }
  clearInterval(keepAlive);
}

// The measuring thread loads this module too, for the layout above.
if (!isMainThread && parentPort !== null) {
  const task = workerData as WorkerTask;
  parentPort.postMessage('ready');
  if (task.role === 'channel') sendThroughChannel(task);
  else if (task.role === 'ring') sendThroughRing(task);
  else await echoBells(task);
}
