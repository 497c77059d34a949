// time limit: 180 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  ChannelReader,
  channelBytes,
  loadPosition,
  RingReader,
  ringBytes,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { terminateSafely } from '../../../src/engine/platform/thread-end.ts';
import { isSampled } from '../../tools/quick.ts';
import { type Companion, endWorkers, isWhole, pause, Random, startWorker } from './messages.ts';
import { isConsistent } from './position-values.ts';

const WRITERS = isSampled ? 60 : 200;
const WRITER_MS = 4;
const CHANNEL_AT = 128;
const CAPACITY = 1 << 16;
const RING_AT = CHANNEL_AT + channelBytes(CAPACITY);
/** The sequence numbers of writer n begin at n times this. */
const SEQUENCES_PER_WRITER = 2 ** 22;

/** Words: the position at 0, the writer that may start, the last writer that has started. */
const CALLED = 8;
const RESPONDED = 9;

/** A writer counts up by one. Its death may lose some messages before the next writer begins. */
function follows(sequence: number, last: number): boolean {
  return sequence === last + 1 || (sequence > last && sequence % SEQUENCES_PER_WRITER === 0);
}

/** Reads everything from the terminated writers, and fails the test at the first error. */
class MessageReader {
  fromChannel = 0;
  fromRing = 0;
  laps = 0;
  readonly #int32: Int32Array;
  readonly #channel: ChannelReader;
  readonly #ring: RingReader;
  #channelLast = -1;
  #ringLast = -1;
  #afterLap = false;

  constructor(buffer: SharedArrayBuffer) {
    this.#int32 = new Int32Array(buffer);
    this.#channel = new ChannelReader(buffer, CHANNEL_AT, CAPACITY);
    this.#ring = new RingReader(buffer, RING_AT, CAPACITY);
  }

  hasWork(): boolean {
    return this.#channel.hasWork() || this.#ring.hasWork();
  }

  read(): void {
    this.#drainChannel();
    this.#drainRing();
    const position = loadPosition(this.#int32, 0);
    if (position !== 0 && !isConsistent(position)) assert.unreachable(`a mixture of positions: ${position}`);
  }

  #drainChannel(): void {
    const channel = this.#channel;
    for (let batchSize = 0; batchSize < 256 && channel.next(); batchSize += 1) {
      const { offset, length, kind } = channel;
      if (!isWhole(this.#int32, offset, length, kind)) assert.unreachable(`torn: ${kind} in the channel`);
      if (!follows(kind, this.#channelLast))
        assert.unreachable(`${kind} after ${this.#channelLast} in the channel`);
      this.#channelLast = kind;
      this.fromChannel += 1;
    }
    channel.release();
  }

  #drainRing(): void {
    const ring = this.#ring;
    for (let batchSize = 0; batchSize < 256 && ring.next(); batchSize += 1) {
      const { offset, length, kind } = ring;
      const whole = isWhole(this.#int32, offset, length, kind);
      if (!ring.intact()) break;
      if (!whole) assert.unreachable(`torn: ${kind} in the ring`);
      // After a lap any later message may come next.
      const inOrder = this.#afterLap ? kind > this.#ringLast : follows(kind, this.#ringLast);
      if (!inOrder) assert.unreachable(`${kind} after ${this.#ringLast} in the ring`);
      this.#ringLast = kind;
      this.#afterLap = false;
      this.fromRing += 1;
    }
    if (!ring.lapped) return;
    this.laps += 1;
    this.#afterLap = true;
    ring.seekToEnd();
  }
}

function startWriter(buffer: SharedArrayBuffer, writerIndex: number): Companion {
  return startWorker('./doomed-writer-worker.js', {
    buffer,
    channelOffset: CHANNEL_AT,
    ringOffset: RING_AT,
    capacity: CAPACITY,
    writerIndex,
    first: writerIndex * SEQUENCES_PER_WRITER,
  });
}

test('writers terminated at random moments leave complete messages, and successors continue', async () => {
  const buffer = new SharedArrayBuffer(RING_AT + ringBytes(CAPACITY));
  const int32 = new Int32Array(buffer);
  const reader = new MessageReader(buffer);
  const random = new Random(42);
  // The next writer loads its modules while the present one runs, and writes nothing until that one has ended.
  let next = startWriter(buffer, 0);
  for (let writerIndex = 0; writerIndex < WRITERS; writerIndex += 1) {
    const { worker, exited } = next;
    Atomics.store(int32, CALLED, writerIndex + 1);
    Atomics.notify(int32, CALLED);
    if (writerIndex + 1 < WRITERS) next = startWriter(buffer, writerIndex + 1);
    while (Atomics.load(int32, RESPONDED) !== writerIndex + 1) await pause(1);
    const untilMs = performance.now() + (random.below(1000) / 1000) * WRITER_MS;
    while (performance.now() < untilMs) reader.read();
    let ended = false;
    void terminateSafely(() => worker.terminate());
    void exited.then(() => {
      ended = true;
    });
    while (!ended) {
      reader.read();
      await pause(1);
    }
    while (reader.hasWork()) reader.read();
  }
  const { fromChannel, fromRing, laps } = reader;
  assert.ok(fromChannel > WRITERS * 5, `received ${fromChannel} through the channel`);
  assert.ok(fromRing > WRITERS * 5, `received ${fromRing} through the ring, lapped ${laps} times`);
});

test.after.each(endWorkers);

test.run();
