// time limit: 90 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  POSITION_BYTES,
  RingReader,
  ringBytes,
  Sleeper,
  storePosition,
  wakeSleeper,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { endWorkers, isWhole, messageLength, Random, startWorker } from './messages.ts';

// Words: 0 the reader's bell, 32 the writer's bell, 64 the reader's position, 96 a stop flag; then the ring.
const READER_BELL = 0;
const WRITER_BELL = 32;
const READER_POSITION = 64;
const STOP = 96;
const AT = 512;
const MESSAGES = 3_000_000;

test('three million messages of random lengths arrive complete and in order', async () => {
  const capacity = 1 << 18;
  assert.ok(READER_POSITION * 4 + POSITION_BYTES <= STOP * 4);
  const buffer = new SharedArrayBuffer(AT + ringBytes(capacity));
  const int32 = new Int32Array(buffer);
  const reader = new RingReader(buffer, AT, capacity);
  const exited = startWorker('./ring-writer-worker.js', {
    buffer,
    byteOffset: AT,
    capacity,
    messages: MESSAGES,
    waits: true,
  }).exited;
  const sleeper = new Sleeper(int32, READER_BELL);
  const hasWork = (): boolean => reader.hasWork();
  const random = new Random(11);
  let sequence = 0;
  while (sequence < MESSAGES) {
    if (!sleeper.sleepSync(hasWork, 20_000)) assert.unreachable(`nothing more after ${sequence} messages`);
    let batchSize = 0;
    while (batchSize < 512 && reader.next()) {
      const isValid =
        reader.kind === sequence &&
        reader.length === messageLength(random) &&
        isWhole(int32, reader.offset, reader.length, sequence) &&
        reader.intact();
      if (!isValid)
        assert.unreachable(`message ${sequence} arrived as ${reader.kind} of ${reader.length} bytes`);
      sequence += 1;
      batchSize += 1;
    }
    if (reader.lapped) assert.unreachable(`lapped after ${sequence} messages by a writer that waits`);
    storePosition(int32, READER_POSITION, reader.position);
    wakeSleeper(int32, WRITER_BELL);
  }
  assert.is(reader.next(), false);
  assert.is(await exited, 0);
});

test('a reader that is too slow is lapped, recovers, and never accepts torn bytes', async () => {
  const capacity = 1 << 14;
  const buffer = new SharedArrayBuffer(AT + ringBytes(capacity));
  const int32 = new Int32Array(buffer);
  const reader = new RingReader(buffer, AT, capacity);
  const exited = startWorker('./ring-writer-worker.js', {
    buffer,
    byteOffset: AT,
    capacity,
    messages: 2 ** 31,
    waits: false,
  }).exited;
  const random = new Random(5);
  let accepted = 0;
  let tornAndRejected = 0;
  let laps = 0;
  let last = -1;
  // On a busy machine the threads may get long time slices instead of running at the same time.
  const startedMs = performance.now();
  const durationMs = (): number => {
    if (accepted <= 1000 || laps <= 100 || tornAndRejected <= 10) return 60_000;
    return accepted < 50_000 || tornAndRejected < 200 ? 3000 : 1000;
  };
  while (performance.now() - startedMs < durationMs()) {
    for (let batchSize = 0; batchSize < 200 && reader.next(); batchSize += 1) {
      const { offset, length, kind } = reader;
      // Gives the writer time for another lap.
      for (let spin = random.below(300); spin > 0; spin -= 1) Atomics.load(int32, STOP);
      const whole = isWhole(int32, offset, length, kind);
      if (!reader.intact()) {
        if (!whole) tornAndRejected += 1;
        break;
      }
      if (!whole || kind <= last) assert.unreachable(`accepted ${kind} after ${last}, whole: ${whole}`);
      last = kind;
      accepted += 1;
    }
    if (reader.lapped) {
      laps += 1;
      reader.seekToEnd();
    }
  }
  Atomics.store(int32, STOP, 1);
  assert.is(await exited, 0);
  assert.ok(accepted > 1000, `accepted ${accepted}`);
  assert.ok(laps > 100, `lapped ${laps} times`);
  assert.ok(tornAndRejected > 10, `met ${tornAndRejected} torn messages`);
});

test.after.each(endWorkers);

test.run();
