import type { Server, Socket, SocketConstructorOpts } from 'node:net';
import type { Server as SecureServer, TLSSocket } from 'node:tls';
import { bindAddress } from '../common/address.ts';
import { MAX_UNRESERVED_BYTES } from '../common/limits.ts';

/** The idle time before TCP keep-alive probes start. */
const KEEP_ALIVE_MS = 60_000;
const HANDSHAKE_TIMEOUT_MS = 10_000;
/** All plain sockets of a server read into one buffer of this size. */
export const READ_BYTES = 256 << 10;

/** Certificates and keys as PEM text. */
export interface TlsKeys {
  readonly cert: string;
  readonly key: string;
  /** The certificate authorities for client certificates. If set, clients must present one. */
  readonly clientCa?: string | undefined;
}

export interface TlsSettings {
  readonly keys: TlsKeys;
  /** Called when a TLS handshake fails, with a code of Node.js or OpenSSL. */
  onHandshakeError(host: string, code: string): void;
}

export interface TcpOptions {
  /** Called for each socket before any handshake. Returns false if it has closed the socket. */
  readonly admit?: (socket: Socket) => boolean;
  readonly tls?: TlsSettings | undefined;
  /**
   * Returns for how many more bytes of this socket the caller has reserved memory. Without TLS, the next 'data' event
   * exceeds that number by at most MAX_UNRESERVED_BYTES. Default: 0.
   */
  readonly reservedBytesOf?: (socket: Socket) => number;
}

export interface TcpServer {
  readonly server: Server;
  /** Uses these certificates for new connections. */
  renewKeys(keys: TlsKeys): void;
}

/**
 * Listens on an address. Rejects with the system's error, such as EADDRINUSE. `accept` gets each socket after
 * its TLS handshake, and the subject of the client certificate if one is required. The bytes of a 'data'
 * event are valid only until its listener returns.
 */
export async function listenOnTcp(
  host: string,
  port: number,
  accept: (socket: Socket, subject?: string) => void,
  { admit = () => true, tls, reservedBytesOf = () => 0 }: TcpOptions = {},
): Promise<TcpServer> {
  // A static import would load the module in every broker thread, whose code is one bundle.
  const { createServer } = process.getBuiltinModule('node:net');
  const secure = tls && secureServer(tls, accept);
  const buffer = Buffer.allocUnsafeSlow(secure === undefined ? READ_BYTES : 0);
  const unreserved = buffer.subarray(0, MAX_UNRESERVED_BYTES);
  const nextBuffer = (socket: Socket | undefined): Buffer => {
    const bytes = socket === undefined ? 0 : reservedBytesOf(socket);
    return bytes === 0 ? unreserved : buffer.subarray(0, bytes + MAX_UNRESERVED_BYTES);
  };
  const server = createServer(
    {
      noDelay: true,
      keepAlive: true,
      keepAliveInitialDelay: KEEP_ALIVE_MS,
      pauseOnConnect: secure === undefined,
    },
    (accepted) => {
      const socket = secure === undefined ? readingInto(nextBuffer, accepted) : accepted;
      if (!admit(socket)) return;
      if (secure === undefined) accept(socket);
      else secure.emit('connection', socket);
    },
  );
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject);
    server.listen({ host: bindAddress(host), port }, () => {
      server.off('error', reject);
      // Ignore later errors. They only mean that a connection could not be accepted, for example because of EMFILE.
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
 * Replaces an accepted, paused socket with a socket that reads into `buffer`. Otherwise Node.js allocates 64 KiB for
 * each read, and V8 collects garbage after every 64 MiB received.
 *
 * Node.js offers `onread` only for outgoing sockets, so this moves the internal handle to a new socket. If that is not
 * possible, it resumes and returns the accepted socket.
 *
 * If `buffer` is a function, it is called before each read. Its argument is undefined for the first read.
 */
export function readingInto(
  buffer: Buffer | ((socket: Socket | undefined) => Buffer),
  accepted: Socket,
): Socket {
  const owner = accepted as { _handle?: { useUserBuffer?: unknown } | null };
  const handle = owner._handle;
  if (typeof handle?.useUserBuffer !== 'function') return accepted.resume();
  const { Socket } = process.getBuiltinModule('node:net');
  let socket: Socket | undefined;
  const onread = {
    buffer: typeof buffer === 'function' ? () => buffer(socket) : buffer,
    callback: (length: number, bytes: Buffer) => socket?.emit('data', bytes.subarray(0, length)),
  };
  const options = { handle, readable: true, writable: true, onread };
  socket = new Socket(options as SocketConstructorOpts);
  // If the runtime ignores the option `handle`, the new socket is not connected. Use the accepted socket then.
  if (socket.pending) return accepted.resume();
  owner._handle = null;
  // Destroy the accepted socket too, because the server counts it as an open connection until then.
  socket.once('close', () => accepted.destroy());
  return socket;
}

/** Creates a TLS server for sockets that were accepted elsewhere. */
function secureServer(
  { keys, onHandshakeError }: TlsSettings,
  accept: (socket: Socket, subject?: string) => void,
): SecureServer {
  const { createServer } = process.getBuiltinModule('node:tls');
  const server = createServer({ ...contextOf(keys), handshakeTimeout: HANDSHAKE_TIMEOUT_MS }, (socket) =>
    accept(socket, keys.clientCa === undefined ? undefined : subjectOf(socket)),
  );
  server.on('tlsClientError', (error, socket) => {
    // If Node.js rejects a client's certificate, the error is ECONNRESET, and the socket has the reason.
    const code = String(socket.authorizationError ?? (error as NodeJS.ErrnoException).code ?? error.message);
    // Do not report ECONNRESET. Health checks cause it when they connect only to test whether the port is open.
    if (code !== 'ECONNRESET') onHandshakeError(socket.remoteAddress ?? 'a client that has left', code);
    // Node.js leaves the socket open after a handshake timeout.
    socket.destroy();
  });
  return server;
}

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
  // A resumed session can be authorized without a certificate. An empty subject is undefined, despite its type.
  const certificate = socket.getPeerX509Certificate();
  return certificate && (certificate.subject ?? '').split('\n').reverse().join(',');
}
