// A pipe carries the frames of client-frames.ts between a client and a broker. This file has the interface, and the
// shared-memory pipe for threads of the cluster's process. Other processes use socket-pipe.ts.
import {
  ChannelReader,
  ChannelWriter,
  wakeSleeper,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import type { ArenaView } from './arena.ts';
import {
  channelsOf,
  type FrameMemory,
  type LinkAddresses,
  REQUEST_BLOCKED_AT,
  RESPONSE_BLOCKED_AT,
} from './client-frames.ts';

export type FrameReader = Pick<ChannelReader, 'next' | 'kind' | 'offset' | 'length' | 'hasWork'>;

export interface FrameWriter {
  readonly maxMessageBytes: number;
  /** Whether a reserve() that failed is worth retrying, because space was freed or expectSpace() was called. */
  readonly hasMoreSpace: boolean;
  /** Returns the address of the frame, or -1 if the pipe is full. */
  reserve(length: number, kind: number): number;
  commit(): void;
  /**
   * Makes the committed frames visible to the reader without waking it. A socket pipe ignores this, and waits for
   * flush().
   */
  publish(): void;
  /**
   * Sets `hasMoreSpace` to true. Call this if frames are queued although the last write has succeeded, because they
   * may fit too.
   */
  expectSpace(): void;
}

/** One end of a link. Frames are read and written in place. */
export interface FramePipe {
  readonly reader: FrameReader;
  readonly incoming: FrameMemory;
  readonly writer: FrameWriter;
  readonly outgoing: FrameMemory;
  /** Frees the frames that were read. */
  release(): void;
  /** Hands the committed frames to the other end, and wakes it. */
  flush(): void;
  /** Whether a frame is still arriving. A pipe in shared memory lacks this method, because its frames arrive whole. */
  isReceiving?(nowMs: number): boolean;
  /** Closes the link. A pipe in shared memory lacks this method, because the main thread frees its memory. */
  close?(): void;
}

/** Two channels in shared memory. */
export class MemoryPipe implements FramePipe {
  readonly reader: ChannelReader;
  readonly incoming: ArenaView;
  readonly writer: FlaggingWriter;
  readonly outgoing: ArenaView;
  /** The word indexes of the other end's bell, and of the flag that the other end sets when its channel is full. */
  readonly #otherBell: number;
  readonly #otherBlocked: number;

  constructor(arena: ArenaView, addresses: LinkAddresses, end: 'client' | 'broker') {
    const { link, requestCapacity, responseCapacity, clientBell, brokerBell } = addresses;
    const { request, response } = channelsOf(addresses);
    const client = {
      channel: request,
      capacity: requestCapacity,
      flag: REQUEST_BLOCKED_AT,
      bell: clientBell,
    };
    const broker = {
      channel: response,
      capacity: responseCapacity,
      flag: RESPONSE_BLOCKED_AT,
      bell: brokerBell,
    };
    const [own, other] = end === 'client' ? [client, broker] : [broker, client];
    this.reader = new ChannelReader(arena.buffer, other.channel, other.capacity);
    this.incoming = arena;
    this.writer = new FlaggingWriter(arena, link + own.flag, own.channel, own.capacity);
    this.outgoing = arena;
    this.#otherBell = other.bell / 4;
    this.#otherBlocked = (link + other.flag) / 4;
  }

  release(): void {
    this.reader.release();
    // Wake the other end if it waits for space. That end sets its flag and then checks for space again, while this end
    // releases space and then checks the flag. So at least one end sees the other's write, and no wake-up is lost.
    const { int32 } = this.incoming;
    if (Atomics.load(int32, this.#otherBlocked) === 1) wakeSleeper(int32, this.#otherBell);
  }

  flush(): void {
    this.writer.publish();
    wakeSleeper(this.outgoing.int32, this.#otherBell);
  }
}

/**
 * Writes to a channel. If the channel is full, sets a flag that asks the reader to wake this thread after freeing
 * space.
 */
class FlaggingWriter extends ChannelWriter implements FrameWriter {
  readonly #arena: ArenaView;
  /** The address of the flag. */
  readonly #blockedAt: number;
  #isBlocked = false;
  #freeBytesWhenBlocked = 0;

  constructor(arena: ArenaView, blockedAt: number, channel: number, capacity: number) {
    super(arena.buffer, channel, capacity);
    this.#arena = arena;
    this.#blockedAt = blockedAt;
  }

  get hasMoreSpace(): boolean {
    return this.freeBytes !== this.#freeBytesWhenBlocked;
  }

  override reserve(length: number, kind: number): number {
    let at = super.reserve(length, kind);
    if (at === -1) {
      this.#setBlocked(1);
      this.#freeBytesWhenBlocked = this.freeBytes;
      // Try again, because the reader may have released space just before the flag was set.
      at = super.reserve(length, kind);
    }
    if (at !== -1 && this.#isBlocked) this.#setBlocked(0);
    return at;
  }

  expectSpace(): void {
    this.#freeBytesWhenBlocked = -1;
  }

  #setBlocked(value: 0 | 1): void {
    this.#isBlocked = value === 1;
    Atomics.store(this.#arena.int32, this.#blockedAt / 4, value);
  }
}
