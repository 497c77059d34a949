import type { LookupFunction, Socket } from 'node:net';
import { READ_BYTES } from './tcp-server.ts';

/** Certificates and keys as PEM text. */
export interface TlsTrust {
  /** The trusted certificate authorities. Default: those of Node.js. */
  readonly ca?: string | undefined;
  /** The client's own certificate, if the server asks for one. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/** The read buffer that this thread's plain client sockets share. Otherwise Node.js allocates 64 KiB for each read. */
let readBuffer: Buffer | undefined;

/** The callbacks that wait for each name lookup in flight, by its host and options. */
const lookups = new Map<string, Parameters<LookupFunction>[2][]>();

/**
 * Looks up a host name. Concurrent lookups of the same name share one DNS request, because a request cannot be
 * cancelled and keeps the process alive. While DNS is down, one request per connection would pile up and delay the exit
 * by minutes.
 */
const lookup: LookupFunction = (host, options, callback) => {
  const key = JSON.stringify([host, options]);
  const inFlight = lookups.get(key);
  if (inFlight !== undefined) {
    inFlight.push(callback);
    return;
  }
  const callbacks = [callback];
  lookups.set(key, callbacks);
  process.getBuiltinModule('node:dns').lookup(host, options, (error, address, family) => {
    lookups.delete(key);
    for (const each of callbacks) each(error, address, family);
  });
};

/**
 * Opens a TCP or TLS connection. The socket is unref'd, so a caller that waits for a response must keep the process
 * alive itself. The bytes of a 'data' event are valid only until its listener returns.
 */
export function connectToTcp(host: string, port: number, tls?: TlsTrust): Socket {
  // A static import would load these modules in every thread that only uses shared memory.
  if (tls === undefined) {
    const { connect } = process.getBuiltinModule('node:net');
    readBuffer ??= Buffer.allocUnsafeSlow(READ_BYTES);
    const buffer = readBuffer;
    const callback = (length: number): boolean => socket.emit('data', buffer.subarray(0, length));
    // Sockets can share a read buffer only if their reads are synchronous, which Deno does not guarantee.
    const reading = 'Deno' in globalThis ? undefined : { onread: { buffer, callback } };
    const socket = connect({ host, port, lookup, noDelay: true, keepAlive: true, ...reading });
    return socket.unref();
  }
  const { isIP } = process.getBuiltinModule('node:net');
  const { connect } = process.getBuiltinModule('node:tls');
  // `servername` (SNI) must not be an IP address. The certificate is verified against `host` in either case.
  const socket = connect({ host, port, lookup, ...tls, ...(isIP(host) === 0 && { servername: host }) });
  return socket.setNoDelay(true).setKeepAlive(true).unref();
}
