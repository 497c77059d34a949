// A simulated TCP connection: its two ends, and the path between them.
import type { Socket } from 'node:net';
import { FrameSplitter } from '../../../src/kafka/protocol/frames.ts';
import { MAX_TCP_RESPONSE_BYTES } from '../../../src/rpc/limits.ts';
import type { Dice } from '../dice.ts';
import type { Scheduler } from '../scheduler.ts';
import { Line } from './sim-port.ts';
import { type Segment, SimSocket, type Wire } from './sim-socket.ts';
import type { Strand } from './strand.ts';

export interface NetworkHardware extends Pick<Wire, 'windowBytes' | 'splitPercent'> {
  readonly delayMs: readonly [number, number];
}

export interface ListeningPort {
  readonly strand: Strand;
  isOpen(): boolean;
  accept(socket: Socket): void;
}

export class SimConnection {
  readonly port: number;
  readonly client: SimSocket;
  readonly #number: number;
  readonly #wire: Wire;
  readonly #toServer: Line;
  readonly #toClient: Line;
  /** The segments that a silence holds back, in order. Undefined if there is no silence. */
  #held: (() => void)[] | undefined;
  #isDropped = false;
  #responseCount = 0;

  constructor(
    hardware: NetworkHardware,
    scheduler: Scheduler,
    dice: Dice,
    strand: Strand,
    port: number,
    number: number,
  ) {
    const newLine = (name: string) =>
      new Line(scheduler, dice, hardware.delayMs, () => `socket ${number}, ${name}`);
    this.port = port;
    this.#number = number;
    this.#toServer = newLine(`${strand.name} to ${port}`);
    this.#toClient = newLine(`${port} to ${strand.name}`);
    const send = (from: SimSocket, segment: Segment): void => {
      const line = from === this.client ? this.#toServer : this.#toClient;
      this.#transmit(line, describe(segment), () => from.peer?.receive(segment));
    };
    this.#wire = { ...hardware, dice, send };
    this.client = new SimSocket(strand, this.#wire, port);
    const responses = new FrameSplitter(MAX_TCP_RESPONSE_BYTES, () => this.#responseCount++);
    this.client.on('data', (bytes) => responses.push(bytes));
  }

  get isClosed(): boolean {
    return this.client.isClosed && this.client.peer?.isClosed !== false && this.#held === undefined;
  }

  /** Whether the client has sent more requests than it has received responses. It writes each request at once. */
  get awaitsResponse(): boolean {
    return this.client.writeCount > this.#responseCount;
  }

  /** Begins the handshake. `find` returns what listens on the port when the first segment arrives. */
  open(find: () => ListeningPort | undefined): void {
    const { client } = this;
    if (client.strand.isDead) return;
    this.#transmit(this.#toServer, 'SYN', () => {
      const listening = find();
      if (listening === undefined || listening.strand.isDead)
        return this.#transmit(this.#toClient, 'refusal', () => client.receive('refusal'));
      // The kernel accepts a connection even while the thread is blocked.
      const server = new SimSocket(listening.strand, this.#wire, this.#number);
      server.peer = client;
      client.peer = server;
      server.pause();
      listening.strand.run(() => {
        server.resume();
        if (listening.isOpen()) listening.accept(server as unknown as Socket);
        else server.abandon(true);
      });
    });
  }

  /** Closes the end that belongs to this thread. Returns false if neither does. */
  abandonEndOf(strand: Strand, signalsPeer: boolean): boolean {
    const end = [this.client, this.client.peer].find((each) => each?.strand === strand);
    end?.abandon(signalsPeer);
    return end !== undefined;
  }

  /** The server may still read what is on its way, or learn of the reset only when it next sends. */
  reset(): void {
    this.client.destroy('ECONNRESET');
    if (this.#wire.dice.percent(70)) this.client.peer?.receive('RST');
  }

  /** Drops all further segments, like a firewall that has forgotten the connection. */
  drop(): void {
    this.#isDropped = true;
  }

  /** Holds all segments back until release(). */
  hold(): void {
    this.#held ??= [];
  }

  release(): void {
    const held = this.#held ?? [];
    this.#held = undefined;
    for (const send of held) send();
  }

  #transmit(line: Line, what: string, arrive: () => void): void {
    if (this.#isDropped) return;
    if (this.#held === undefined) line.send(what, arrive);
    else this.#held.push(() => line.send(what, arrive));
  }
}

/** Describes a segment for the trace. For a whole request, the number in brackets is its API key. */
function describe(segment: Segment): string {
  if (!Buffer.isBuffer(segment)) return segment;
  const isFrame = segment.length >= 8 && segment.readInt32BE(0) === segment.length - 4;
  return `${segment.length} bytes${isFrame ? ` [${segment.readInt16BE(4)}]` : ''}`;
}
