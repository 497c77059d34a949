// Unix domain sockets, and named pipes on Windows. They connect processes on the same machine. On Linux, that also
// works across containers.
import { chmodSync, fstatSync, writeSync } from 'node:fs';
import type { Server, Socket } from 'node:net';
import { systemClock } from './clock.ts';
import { PRIVATE_FILE } from './file-disk.ts';
import { READ_BYTES, readingInto } from './tcp-server.ts';

/** The longest socket path that all systems accept. */
export const MAX_SOCKET_PATH_BYTES = 103;

/** Windows keeps its pipes here. They are not files, and exist exactly as long as their server listens. */
export const PIPES = '\\\\.\\pipe\\';

export function isPipe(path: string): boolean {
  return path.startsWith(PIPES);
}

/** The delay before another attempt to write to a full socket doubles from the minimum to the maximum. */
const MIN_WRITE_RETRY_MS = 1;
const MAX_WRITE_RETRY_MS = 250;

/** The read buffer that this thread's local sockets share. */
let readBuffer: Buffer | undefined;

function sharedBuffer(): Buffer {
  readBuffer ??= Buffer.allocUnsafeSlow(READ_BYTES);
  return readBuffer;
}

/**
 * Listens on a socket that only the user of this process may write to. Rejects with the system's error.
 * Neither the server nor its sockets keep the thread alive. The bytes of a 'data' event are valid only until
 * its listener returns.
 */
export function listenAt(path: string, accept: (socket: Socket) => void): Promise<Server> {
  // A static import would load the module in every broker thread, whose code is one bundle.
  const { createServer } = process.getBuiltinModule('node:net');
  const server = createServer({ pauseOnConnect: true }, (accepted) =>
    accept(ignoreErrors(readingInto(sharedBuffer(), accepted))),
  ).unref();
  return new Promise((resolve, reject) => {
    // Once the server is listening, this ignores errors, because they only affect individual connections.
    server.on('error', reject);
    // Without `exclusive`, a worker of Node's cluster module would let its parent process listen.
    server.listen({ path, exclusive: true }, () => {
      try {
        if (!isPipe(path)) chmodSync(path, PRIVATE_FILE);
        resolve(server);
      } catch (error) {
        server.close();
        reject(error);
      }
    });
  });
}

/** Connects to a path. The socket behaves like those of listenAt(), and accepts writes immediately. */
export function connectTo(path: string): Socket {
  const { connect } = process.getBuiltinModule('node:net');
  const buffer = sharedBuffer();
  const callback = (length: number): boolean => socket.emit('data', buffer.subarray(0, length));
  const socket: Socket = connect({ path, onread: { buffer, callback } });
  return ignoreErrors(socket);
}

/**
 * Writes text to a socket without keeping the thread alive.
 *
 * A pending `socket.write` keeps the thread alive even if the socket is unref'd, and it stays pending while the other
 * process is suspended. This class therefore writes only what the kernel accepts immediately, and retries the rest on a
 * timer. If the socket has no usable file descriptor, it falls back to `socket.write`.
 */
export class UnrefWriter {
  readonly #socket: Socket;
  readonly #descriptor: number | undefined;
  /** The bytes that the kernel has not taken yet, and the text that follows them. */
  #unwritten = Buffer.alloc(0);
  #queued = '';

  constructor(socket: Socket) {
    this.#socket = socket;
    this.#descriptor = descriptorOf(socket);
  }

  /** Roughly how many bytes wait for the other process to read. */
  get length(): number {
    return this.#unwritten.length + this.#queued.length + this.#socket.writableLength;
  }

  write(text: string): void {
    if (!this.#socket.writable) return;
    if (this.#descriptor === undefined) this.#socket.write(text);
    else if (this.#unwritten.length > 0) this.#queued += text;
    else {
      this.#unwritten = Buffer.from(text);
      this.#flush(this.#descriptor, MIN_WRITE_RETRY_MS);
    }
  }

  #flush(descriptor: number, retryMs: number): void {
    // The descriptor of a closed socket may belong to another file by now.
    if (!this.#socket.writable) return;
    let delayMs = retryMs;
    try {
      while (this.#unwritten.length > 0) {
        this.#unwritten = this.#unwritten.subarray(writeSync(descriptor, this.#unwritten));
        delayMs = MIN_WRITE_RETRY_MS;
        if (this.#unwritten.length > 0) continue;
        this.#unwritten = Buffer.from(this.#queued);
        this.#queued = '';
      }
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') this.#socket.destroy();
      else
        systemClock.schedule(delayMs, () =>
          this.#flush(descriptor, Math.min(2 * delayMs, MAX_WRITE_RETRY_MS)),
        );
    }
  }
}

/** Returns the socket's file descriptor, if node:fs can use it. That is not the case for a named pipe, or on Deno. */
function descriptorOf(socket: Socket): number | undefined {
  const { fd = -1 } = (socket as { _handle?: { fd?: number } })._handle ?? {};
  try {
    return fstatSync(fd).isSocket() ? fd : undefined;
  } catch {
    return undefined;
  }
}

/**
 * What a failed attempt to connect reveals about the server:
 *
 *   busy      the server is listening, but its backlog of connections is full
 *   closed    the server is no longer listening
 *   refused   the server is either busy or closed; macOS and the BSDs report both with the same error
 *   unknown   the error reveals nothing, for example because the socket's file is missing
 */
export type Refusal = 'busy' | 'closed' | 'refused' | 'unknown';

export function refusalOf(path: string, { code }: NodeJS.ErrnoException): Refusal {
  if (code === 'EAGAIN' || code === 'ETIMEDOUT') return 'busy';
  // The server was killed before it accepted the connection.
  if (code === 'ECONNRESET') return 'refused';
  if (code === 'ECONNREFUSED') return process.platform === 'linux' ? 'closed' : 'refused';
  return code === 'ENOENT' && isPipe(path) ? 'closed' : 'unknown';
}

/**
 * Unrefs the socket and ignores its errors. A 'close' event follows each error, so callers only need to handle that.
 */
function ignoreErrors(socket: Socket): Socket {
  return socket.on('error', () => undefined).unref();
}
