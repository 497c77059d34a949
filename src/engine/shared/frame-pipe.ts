// Carries the frames of client-frames.ts between a client and a broker. Threads of the cluster's process use
// shared memory, which is here. Other processes use a socket: see socket-pipe.ts.
import {
  ChannelReader,
  ChannelWriter,
  ringBell,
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
  /** Whether space was freed since reserve() last failed, so that a retry may succeed. */
  readonly hasMoreSpace: boolean;
  /** Returns the address of the frame, or -1 if the pipe is full. */
  reserve(length: number, kind: number): number;
  commit(): void;
  /** Lets a reader that is awake see the committed frames before flush(), if that costs nothing. */
  publish(): void;
  /** Sets `hasMoreSpace`. Call this if more frames are queued after the last one, because they may fit. */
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
  /** Closes the link. In shared memory the main thread does that instead. */
  close?(): void;
}

/** Two channels in shared memory. */
export class MemoryPipe implements FramePipe {
  readonly reader: ChannelReader;
  readonly incoming: ArenaView;
  readonly writer: FlaggingWriter;
  readonly outgoing: ArenaView;
  /** The indexes of the other end's bell, and of the flag that it sets when its channel is full. */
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
    // The other end sets its flag and then checks for space again; this end releases space and then checks
    // the flag. In this order one of the two always sees the other.
    const { int32 } = this.incoming;
    if (Atomics.load(int32, this.#otherBlocked) === 1) ringBell(int32, this.#otherBell);
  }

  flush(): void {
    this.writer.publish();
    ringBell(this.outgoing.int32, this.#otherBell);
  }
}

/** Writes to a channel. If that is full, sets a flag that makes the reader ring once it has freed space. */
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
      // The other side may have released space before it could see the flag.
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
