import type { Socket } from 'node:net';

/** Certificates and keys as PEM text. */
export interface TlsTrust {
  /** The trusted certificate authorities. Default: those of Node.js. */
  readonly ca?: string | undefined;
  /** The client's own certificate, if the server asks for one. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/** The socket does not keep the process alive, because a caller that waits for a response does. */
export function connectToTcp(host: string, port: number, tls?: TlsTrust): Socket {
  // A static import would load these modules in every thread that only uses shared memory.
  if (tls === undefined) {
    const { connect } = process.getBuiltinModule('node:net');
    return connect({ host, port, noDelay: true, keepAlive: true }).unref();
  }
  const { isIP } = process.getBuiltinModule('node:net');
  const { connect } = process.getBuiltinModule('node:tls');
  // The certificate is always verified against the host, but SNI carries only host names.
  const socket = connect({ host, port, ...tls, ...(isIP(host) === 0 && { servername: host }) });
  return socket.setNoDelay(true).setKeepAlive(true).unref();
}
