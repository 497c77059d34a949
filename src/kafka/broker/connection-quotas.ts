import type { Socket } from 'node:net';

/**
 * A socket that counts toward the connection limit. It counts as soon as it is accepted, even before a TLS handshake.
 */
export interface TrackedSocket {
  readonly socket: Socket;
  /**
   * When the client's last request was served, or 0 if there was none. Requests before a required login do not count.
   */
  usedAtMs: number;
}

/**
 * Limits the number of connections to a port. At the limit, a new connection may evict a socket of the address that has
 * the most connections, so that attackers lock out only themselves.
 */
export class ConnectionQuotas {
  /** Keyed by the client's address, then by its port. */
  readonly #byAddress = new Map<string, Map<number, TrackedSocket>>();
  readonly #max: number;
  readonly #onEvicted: (address: string) => void;
  #count = 0;

  constructor(max: number, onEvicted: (address: string) => void) {
    this.#max = max;
    this.#onEvicted = onEvicted;
  }

  get utilization(): number {
    return this.#count / this.#max;
  }

  /** Tracks a socket, or returns why it is rejected. */
  admit(socket: Socket, maxPerAddress: number): string | undefined {
    const { remoteAddress: address, remotePort: port } = socket;
    if (address === undefined || port === undefined) return 'The client has already disconnected.';
    const sameAddress = this.#byAddress.get(address) ?? new Map<number, TrackedSocket>();
    if (sameAddress.size >= maxPerAddress)
      return `There are ${sameAddress.size} from this address, and 'max.connections.per.ip' is ${maxPerAddress}.`;
    if (this.#count >= this.#max && !this.#evict(sameAddress.size))
      return `This broker has ${this.#max} connections already, and no other address has many more of them.`;
    // If this client port is still tracked, its old socket is closed but has not emitted 'close' yet. The new socket
    // replaces it, so the count stays the same.
    if (!sameAddress.has(port)) this.#count++;
    this.#byAddress.set(address, sameAddress.set(port, { socket, usedAtMs: 0 }));
    socket.once('close', () => {
      if (this.#byAddress.get(address)?.get(port)?.socket === socket) this.#remove(address, port);
    });
    return undefined;
  }

  /**
   * Returns the entry of an admitted socket. The argument may also be the TLS socket that wraps the admitted socket.
   */
  get({ remoteAddress = '', remotePort = 0 }: Socket): TrackedSocket | undefined {
    return this.#byAddress.get(remoteAddress)?.get(remotePort);
  }

  /**
   * Closes one connection of the address that has the most connections, and returns whether it did. It prefers a
   * connection that was never used. Otherwise it closes the connection that has been idle longest, but only if that
   * address has at least two connections more than the new client's address.
   */
  #evict(newAddressCount: number): boolean {
    let largest: readonly [string, Map<number, TrackedSocket>] = ['', new Map()];
    for (const each of this.#byAddress) if (each[1].size > largest[1].size) largest = each;
    const [address, sockets] = largest;
    let victim: readonly [number, TrackedSocket] | undefined;
    // The sockets are in order of arrival, so among unused sockets this picks the oldest.
    for (const each of sockets)
      if (victim === undefined || each[1].usedAtMs < victim[1].usedAtMs) victim = each;
    if (victim === undefined || (victim[1].usedAtMs > 0 && newAddressCount + 1 >= sockets.size)) return false;
    this.#remove(address, victim[0]);
    victim[1].socket.destroy();
    this.#onEvicted(address);
    return true;
  }

  #remove(address: string, port: number): void {
    const sameAddress = this.#byAddress.get(address);
    if (sameAddress?.delete(port) !== true) return;
    this.#count--;
    if (sameAddress.size === 0) this.#byAddress.delete(address);
  }
}
