import type { Socket } from 'node:net';

/** Counts toward the connection limit from its first packet on, including the TLS handshake. */
export interface TrackedSocket {
  readonly socket: Socket;
  /** When the client sent its last request, or 0 if it has not done anything useful yet. */
  usedAtMs: number;
}

/**
 * Limits the connections of a port. When the port is full, a socket of the address with the most connections
 * is evicted, so that attackers lock out only themselves. Sockets that were never used go first.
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

  /** From 0 to 1. */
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
    // An earlier socket from the same port is already closed, but its event comes later.
    if (!sameAddress.has(port)) this.#count++;
    this.#byAddress.set(address, sameAddress.set(port, { socket, usedAtMs: 0 }));
    socket.once('close', () => {
      if (this.#byAddress.get(address)?.get(port)?.socket === socket) this.#remove(address, port);
    });
    return undefined;
  }

  /** Also accepts the TLS socket that wraps the admitted one. */
  get({ remoteAddress = '', remotePort = 0 }: Socket): TrackedSocket | undefined {
    return this.#byAddress.get(remoteAddress)?.get(remotePort);
  }

  /**
   * Closes a connection of the address that has the most: an unused one, or else the one idle for longest.
   * Returns false if the new connection's address would then have as many.
   */
  #evict(newAddressCount: number): boolean {
    let largest: readonly [string, Map<number, TrackedSocket>] = ['', new Map()];
    for (const each of this.#byAddress) if (each[1].size > largest[1].size) largest = each;
    const [address, sockets] = largest;
    let victim: readonly [number, TrackedSocket] | undefined;
    // The sockets are in order of arrival, so the oldest unused one wins.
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
