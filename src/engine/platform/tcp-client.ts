import type { Socket } from 'node:net';

/** Certificates and keys as PEM text. */
export interface TlsTrust {
  /** The authorities that the client trusts. Default: those of Node.js. */
  readonly ca?: string | undefined;
  /** The client's own certificate, if the server asks for one. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/**
 * Connects to an address. The socket does not keep the process alive, because the caller that waits for an
 * answer does.
 */
export function connectToTcp(host: string, port: number, tls?: TlsTrust): Socket {
  // An import would load these modules with every thread that writes or reads through shared memory.
  if (tls === undefined) {
    const { connect } = process.getBuiltinModule('node:net');
    return connect({ host, port, noDelay: true, keepAlive: true }).unref();
  }
  const { isIP } = process.getBuiltinModule('node:net');
  const { connect } = process.getBuiltinModule('node:tls');
  // The name in a certificate is compared with the host in any case. Only host names are sent to the server.
  const socket = connect({ host, port, ...tls, ...(isIP(host) === 0 && { servername: host }) });
  return socket.setNoDelay(true).setKeepAlive(true).unref();
}
