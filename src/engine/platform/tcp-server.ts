import type { Server, Socket } from 'node:net';
import type { Server as SecureServer, TLSSocket } from 'node:tls';

/** After this silence the system checks whether the client's machine is still there. */
const KEEP_ALIVE_MS = 60_000;
/** How long a client may take for the TLS handshake. */
const HANDSHAKE_MS = 10_000;
/** All plain sockets of a server read into one buffer of this size. */
export const READ_BYTES = 256 << 10;

/** Certificates and keys as PEM text. */
export interface TlsKeys {
  readonly cert: string;
  readonly key: string;
  /** The authorities for client certificates. If set, clients must have one. */
  readonly clientCa?: string | undefined;
}

export interface TlsSettings {
  readonly keys: TlsKeys;
  /** The TLS handshake has failed, with a code of Node.js or OpenSSL. */
  refused(host: string, code: string): void;
}

export interface TcpOptions {
  /** Sees each socket first, before any handshake. Returns false if it has ended the socket. */
  readonly admit?: (socket: Socket) => boolean;
  readonly tls?: TlsSettings | undefined;
}

export interface TcpServer {
  /** Listens, and accepts the sockets. */
  readonly server: Server;
  /** Uses these certificates for new connections. */
  renewKeys(keys: TlsKeys): void;
}

/**
 * Listens on an address. Rejects with the system's error, such as EADDRINUSE. `accept` gets each socket once its TLS
 * handshake is over, and the subject of the client's certificate, if clients must have one. The bytes of a 'data' event
 * are valid only until its listener returns.
 */
export async function listenOnTcp(
  host: string,
  port: number,
  accept: (socket: Socket, subject?: string) => void,
  { admit = () => true, tls }: TcpOptions = {},
): Promise<TcpServer> {
  // An import would load the module with every broker's thread, which is one file.
  const { createServer } = process.getBuiltinModule('node:net');
  const secure = tls && secureServer(tls, accept);
  const buffer = Buffer.allocUnsafeSlow(secure === undefined ? READ_BYTES : 0);
  const server = createServer(
    {
      noDelay: true,
      keepAlive: true,
      keepAliveInitialDelay: KEEP_ALIVE_MS,
      pauseOnConnect: secure === undefined,
    },
    (accepted) => {
      const socket = secure === undefined ? readingInto(buffer, accepted) : accepted;
      if (!admit(socket)) return;
      if (secure === undefined) accept(socket);
      else secure.emit('connection', socket);
    },
  );
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject);
    server.listen({ host, port }, () => {
      server.off('error', reject);
      // Such an error means that a connection could not be accepted, for example because the process may open
      // no more files.
      server.on('error', () => undefined);
      resolve();
    });
  });
  return {
    server,
    renewKeys: (keys) => secure?.setSecureContext(contextOf(keys)),
  };
}

/**
 * Returns the connection of a paused socket as one that reads into this buffer. Otherwise Node.js allocates 64 KiB for
 * each read, and V8 collects garbage every 64 MiB that arrive. Node.js offers this only for sockets that connect, so
 * this takes the handle out of the accepted socket. If there is none, the socket stays as it is.
 */
export function readingInto(buffer: Buffer, accepted: Socket): Socket {
  const owner = accepted as { _handle?: { useUserBuffer?: unknown } | null };
  const handle = owner._handle;
  if (typeof handle?.useUserBuffer !== 'function') return accepted.resume();
  owner._handle = null;
  const { Socket } = process.getBuiltinModule('node:net');
  const callback = (length: number): boolean => socket.emit('data', buffer.subarray(0, length));
  const options = { handle, readable: true, writable: true, onread: { buffer, callback } };
  const socket = new Socket(options);
  // The server counts the accepted one.
  socket.once('close', () => accepted.destroy());
  return socket;
}

/** Lets sockets that were accepted elsewhere speak TLS. */
function secureServer(
  { keys, refused }: TlsSettings,
  accept: (socket: Socket, subject?: string) => void,
): SecureServer {
  const { createServer } = process.getBuiltinModule('node:tls');
  const server = createServer({ ...contextOf(keys), handshakeTimeout: HANDSHAKE_MS }, (socket) =>
    accept(socket, keys.clientCa === undefined ? undefined : subjectOf(socket)),
  );
  server.on('tlsClientError', (error, socket) => {
    const { code = error.message } = error as NodeJS.ErrnoException;
    // Health checks only test whether the port is open.
    if (code !== 'ECONNRESET') refused(socket.remoteAddress ?? 'a client that has left', code);
    // Node.js leaves the socket open if the client only took too long.
    socket.destroy();
  });
  return server;
}

/** Returns the TLS options for these keys. */
export function contextOf({ cert, key, clientCa }: TlsKeys) {
  const isMutual = clientCa !== undefined;
  return { cert, key, ca: clientCa, requestCert: isMutual, rejectUnauthorized: isMutual };
}

/**
 * Returns the subject of the client's certificate, if the server trusts it. Kafka writes it like this:
 * `CN=alice,O=Example` (RFC 2253).
 */
export function subjectOf(socket: TLSSocket): string | undefined {
  if (!socket.authorized) return undefined;
  return socket.getPeerX509Certificate()?.subject.split('\n').reverse().join(',');
}
