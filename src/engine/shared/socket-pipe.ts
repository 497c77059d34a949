// Carries the frames of client-frames.ts over a socket, for clients in other processes of this machine.
//
//   | length | kind | unused (2) | payload, filled up to a multiple of 16 bytes |
import type { Socket } from 'node:net';
import { CorruptFrameError } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { REQUEST_CHANNEL_BYTES } from '../common/limits.ts';
import { READ_BYTES } from '../platform/tcp-server.ts';
import type { FrameMemory } from './client-frames.ts';
import type { FramePipe, FrameReader, FrameWriter } from './frame-pipe.ts';

const HEADER_BYTES = 16;
/** Each direction has as much room as a channel in shared memory, and takes frames that are as long. */
const CAPACITY = REQUEST_CHANNEL_BYTES;
const PAYLOAD_MAX_BYTES = CAPACITY / 2;

export interface SocketEvents {
  /** Frames have arrived, or there is room for more. */
  changed(): void;
  /** The socket has closed. Frames that arrived before can still be read. */
  closed(): void;
  sent?(): void;
}

export class SocketPipe implements FramePipe, FrameReader, FrameWriter {
  readonly reader: FrameReader = this;
  readonly incoming = newMemory();
  readonly writer: FrameWriter = this;
  readonly outgoing = newMemory();
  readonly maxMessageBytes = PAYLOAD_MAX_BYTES;
  kind = 0;
  offset = 0;
  length = 0;
  hasMoreRoom = false;
  readonly #socket: Socket;
  readonly #events: SocketEvents;
  /** Incoming bytes: the end of the current frame, and of all that has arrived. */
  #read = 0;
  #arrived = 0;
  #isPaused = false;
  /** Outgoing bytes: the end of the sent frames, of the committed ones, and of the reserved one. */
  #sent = 0;
  #committed = 0;
  #reserved = 0;
  /** A frame has found no room, and its writer waits to hear of more. */
  #isBlocked = false;

  /** The socket's 'data' events must have at most READ_BYTES. */
  constructor(socket: Socket, events: SocketEvents) {
    this.#socket = socket;
    this.#events = events;
    socket.on('data', (bytes: Buffer) => {
      this.#arrived += bytes.copy(this.incoming.bytes, this.#arrived);
      if (CAPACITY - this.#arrived < READ_BYTES) this.#setPaused(true);
      events.changed();
    });
    socket.on('close', () => {
      this.#drained();
      events.closed();
    });
  }

  hasWork(): boolean {
    const left = this.#arrived - this.#read;
    if (left < HEADER_BYTES) return false;
    const length = this.incoming.int32[this.#read / 4];
    return !isLength(length) || left >= frameBytes(length);
  }

  next(): boolean {
    if (!this.hasWork()) return false;
    const { int32 } = this.incoming;
    this.length = int32[this.#read / 4];
    if (!isLength(this.length)) throw new CorruptFrameError(`A frame cannot have ${this.length} bytes.`);
    this.kind = int32[this.#read / 4 + 1];
    this.offset = this.#read + HEADER_BYTES;
    this.#read += frameBytes(this.length);
    return true;
  }

  release(): void {
    // Only the beginning of one frame is ever moved.
    if (this.#read === 0 || this.hasWork()) return;
    this.incoming.bytes.copyWithin(0, this.#read, this.#arrived);
    this.#arrived -= this.#read;
    this.#read = 0;
    this.#setPaused(false);
  }

  reserve(length: number, kind: number): number {
    if (!isLength(length)) throw new RangeError(`A frame cannot have ${length} bytes.`);
    const at = this.#committed;
    if (at + frameBytes(length) > CAPACITY) {
      this.hasMoreRoom = false;
      this.#isBlocked = true;
      return -1;
    }
    this.outgoing.int32[at / 4] = length;
    this.outgoing.int32[at / 4 + 1] = kind;
    this.#reserved = at + frameBytes(length);
    return at + HEADER_BYTES;
  }

  commit(): void {
    this.#committed = this.#reserved;
  }

  publish(): void {
    // Each write is a system call, so frames wait for flush().
  }

  expectRoom(): void {
    this.hasMoreRoom = true;
  }

  flush(): void {
    if (this.#sent === this.#committed) return;
    const bytes = this.outgoing.bytes.subarray(this.#sent, this.#committed);
    this.#sent = this.#committed;
    if (this.#socket.writable) this.#socket.write(bytes, this.#written);
    this.#drained();
    this.#events.sent?.();
  }

  /** Sends a text before the first frame, for the other end to read with readGreeting(). */
  greet(text: string): void {
    this.outgoing.bytes.write(text, this.reserve(Buffer.byteLength(text), 0));
    this.commit();
    this.flush();
  }

  /** Returns undefined if the greeting has not arrived yet, and '' for bytes that are not a frame. */
  readGreeting(): string | undefined {
    if (this.hasWork() && !isLength(this.incoming.int32[this.#read / 4])) return '';
    if (!this.next()) return undefined;
    const greeting = this.incoming.bytes.toString('utf8', this.offset, this.offset + this.length);
    this.release();
    return greeting;
  }

  /** Frames that were written before still arrive, unless the other end has stopped reading. */
  close(): void {
    this.#socket.destroy();
  }

  readonly #written = (): void => {
    this.#drained();
    if (!this.#isBlocked || !this.hasMoreRoom) return;
    this.#isBlocked = false;
    this.#events.changed();
  };

  /** Uses the outgoing memory again, once the system has copied all of it. */
  #drained(): void {
    const isWriting = this.#socket.writableLength > 0 && !this.#socket.destroyed;
    if (isWriting || this.#sent !== this.#committed) return;
    this.#sent = 0;
    this.#committed = 0;
    this.hasMoreRoom = true;
  }

  #setPaused(isPaused: boolean): void {
    if (isPaused === this.#isPaused) return;
    this.#isPaused = isPaused;
    if (isPaused) this.#socket.pause();
    else this.#socket.resume();
  }
}

/** The system provides pages when they are first used. */
function newMemory(): FrameMemory {
  const buffer = new ArrayBuffer(CAPACITY);
  return { int32: new Int32Array(buffer), bytes: Buffer.from(buffer) };
}

function isLength(length: number): boolean {
  return length >= 0 && length <= PAYLOAD_MAX_BYTES;
}

function frameBytes(length: number): number {
  return HEADER_BYTES + ((length + 15) & ~15);
}
