// Unix domain sockets, and named pipes on Windows. They reach processes on this machine, on Linux in any container.
import { chmodSync } from 'node:fs';
import type { Server, Socket } from 'node:net';
import { PRIVATE_FILE } from './file-disk.ts';
import { READ_BYTES, readingInto } from './tcp-server.ts';

/** The longest socket path that all systems accept. */
export const MAX_SOCKET_PATH_BYTES = 103;

/** Windows keeps its pipes here. They are not files, and exist exactly as long as their server listens. */
export const PIPES = '\\\\.\\pipe\\';

export function isPipe(path: string): boolean {
  return path.startsWith(PIPES);
}

/** All sockets of this thread read into this buffer. */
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
    // Later errors concern single connections.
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

/** Connects to a path. The socket behaves like those of listenAt(), and can be written to at once. */
export function connectTo(path: string): Socket {
  const { connect } = process.getBuiltinModule('node:net');
  const buffer = sharedBuffer();
  const callback = (length: number): boolean => socket.emit('data', buffer.subarray(0, length));
  const socket: Socket = connect({ path, onread: { buffer, callback } });
  return ignoreErrors(socket);
}

/**
 * What a failed connection says about the server.
 *
 *   busy      it listens, but too many connections wait for it
 *   closed    it does not listen any more
 *   refused   one of these two: macOS and the BSDs report them alike
 *   unknown   nothing, for example because the socket's file is missing
 */
export type Refusal = 'busy' | 'closed' | 'refused' | 'unknown';

export function refusalOf(path: string, { code }: NodeJS.ErrnoException): Refusal {
  if (code === 'EAGAIN' || code === 'ETIMEDOUT') return 'busy';
  if (code === 'ECONNREFUSED') return process.platform === 'linux' ? 'closed' : 'refused';
  return code === 'ENOENT' && isPipe(path) ? 'closed' : 'unknown';
}

/** A 'close' event follows each error, so errors need no handling. */
function ignoreErrors(socket: Socket): Socket {
  return socket.on('error', () => undefined).unref();
}
