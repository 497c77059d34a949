import type { Socket } from 'node:net';

/** A connection that takes up room, from its first packet on: also during the TLS handshake. */
export interface Guest {
  readonly socket: Socket;
  /** When the client has sent its last request. 0: it has not done anything useful yet. */
  usedAtMs: number;
}

/**
 * The sockets of a port, by address. If the port is full, the address that has the most of them makes room, so
 * that an attacker locks out only himself. Sockets that were never used go first.
 */
export class Guests {
  /** Maps an address to its connections, by the client's port number. */
  readonly #byAddress = new Map<string, Map<number, Guest>>();
  readonly #max: number;
  /** Called with the address of a guest that had to make room. */
  readonly #ended: (address: string) => void;
  #count = 0;

  constructor(max: number, ended: (address: string) => void) {
    this.#max = max;
    this.#ended = ended;
  }

  /** How much of the room is taken, from 0 to 1. */
  get fullness(): number {
    return this.#count / this.#max;
  }

  /** Takes a socket in, or returns why it cannot stay. */
  admit(socket: Socket, maxPerAddress: number): string | undefined {
    const { remoteAddress: address, remotePort: port } = socket;
    if (address === undefined || port === undefined) return 'The client has left already.';
    const neighbours = this.#byAddress.get(address) ?? new Map<number, Guest>();
    if (neighbours.size >= maxPerAddress)
      return `There are ${neighbours.size} from this address, and 'max.connections.per.ip' is ${maxPerAddress}.`;
    if (this.#count >= this.#max && !this.#makeRoom(neighbours.size))
      return `This broker has ${this.#max} connections already, and no other address has many more of them.`;
    // An earlier socket from the same port is closed already, but its event comes later.
    if (!neighbours.has(port)) this.#count++;
    this.#byAddress.set(address, neighbours.set(port, { socket, usedAtMs: 0 }));
    socket.once('close', () => {
      if (this.#byAddress.get(address)?.get(port)?.socket === socket) this.#remove(address, port);
    });
    return undefined;
  }

  /** Finds a guest by its socket, which may be the encrypted one over the socket that was admitted. */
  of({ remoteAddress = '', remotePort = 0 }: Socket): Guest | undefined {
    return this.#byAddress.get(remoteAddress)?.get(remotePort);
  }

  /**
   * Closes a connection of the address that has most: an unused one, or else the one idle for longest. Returns false if
   * the newcomer's address would then have as many.
   */
  #makeRoom(newcomerHas: number): boolean {
    let largest: readonly [string, Map<number, Guest>] = ['', new Map()];
    for (const each of this.#byAddress) if (each[1].size > largest[1].size) largest = each;
    const [address, guests] = largest;
    let least: readonly [number, Guest] | undefined;
    // They are in the order of arrival, so the oldest of the unused ones comes first.
    for (const each of guests) if (least === undefined || each[1].usedAtMs < least[1].usedAtMs) least = each;
    if (least === undefined || (least[1].usedAtMs > 0 && newcomerHas + 1 >= guests.size)) return false;
    this.#remove(address, least[0]);
    least[1].socket.destroy();
    this.#ended(address);
    return true;
  }

  #remove(address: string, port: number): void {
    const neighbours = this.#byAddress.get(address);
    if (neighbours?.delete(port) !== true) return;
    this.#count--;
    if (neighbours.size === 0) this.#byAddress.delete(address);
  }
}
