import type { RequestType } from '../shared/client-requests.ts';
import {
  type BrokerHost,
  CONNECTION_NUMBERS,
  type PeerLink,
  type PeerRequestOptions,
} from './broker-host.ts';

/** A request of Kafka's protocol from one broker to another. */
export interface PeerRequest {
  readonly type: 'kafka-request';
  readonly sequence: number;
  readonly bytes: Uint8Array<ArrayBuffer>;
  /** See InboundMessage. */
  readonly coordinatorPartition: number;
}

export interface PeerResponse {
  readonly type: 'kafka-response';
  readonly sequence: number;
  readonly bytes: Uint8Array<ArrayBuffer>;
}

export type PeerMessageHost = Pick<BrokerHost, 'id' | 'clock' | 'serveMessage'>;

interface Unanswered {
  readonly peer: number;
  /** Undefined if there will be no answer. */
  settle(response: Buffer | undefined): void;
}

/**
 * Brokers send each other requests of Kafka's protocol, over the ports by which followers read logs. The
 * handlers are the same as for clients. Answers to requests that have timed out are ignored.
 */
export class PeerMessages implements PeerLink {
  readonly #broker: PeerMessageHost;
  /** Returns false if that broker cannot be reached now. */
  readonly #post: (peer: number, message: PeerRequest | PeerResponse) => boolean;
  readonly #unanswered = new Map<number, Unanswered>();
  #sequence = 0;

  constructor(broker: PeerMessageHost, post: (peer: number, message: PeerRequest | PeerResponse) => boolean) {
    this.#broker = broker;
    this.#post = post;
  }

  /** Whether answers are expected. The thread must then check its ports. */
  get isWaiting(): boolean {
    return this.#unanswered.size > 0;
  }

  async ask<Q, A>(
    peer: number,
    api: RequestType<Q, A>,
    request: NoInfer<Q>,
    { version, timeoutMs, coordinatorPartition = -1 }: PeerRequestOptions,
  ): Promise<A | undefined> {
    const bytes = api.encodeRequest(request, version, { clientId: `broker ${this.#broker.id}` });
    const response = await new Promise<Buffer | undefined>((resolve) => {
      if (peer === this.#broker.id) {
        // A request that fails may get no answer.
        const cancel = this.#broker.clock.schedule(timeoutMs, () => resolve(undefined));
        this.#serve(bytes, peer, coordinatorPartition, (answer) => {
          cancel();
          resolve(answer);
        });
        return;
      }
      const sequence = ++this.#sequence;
      const settle = (response: Buffer | undefined): void => {
        this.#unanswered.delete(sequence);
        cancel();
        resolve(response);
      };
      const cancel = this.#broker.clock.schedule(timeoutMs, () => settle(undefined));
      this.#unanswered.set(sequence, { peer, settle });
      const copy = copyOf(bytes);
      if (!this.#post(peer, { type: 'kafka-request', sequence, bytes: copy, coordinatorPartition }))
        settle(undefined);
    });
    return response === undefined ? undefined : api.decodeResponse(response, version);
  }

  take(peer: number, message: PeerRequest | PeerResponse): void {
    const { sequence } = message;
    const bytes = Buffer.from(message.bytes.buffer, message.bytes.byteOffset, message.bytes.length);
    if (message.type === 'kafka-response') {
      this.#unanswered.get(sequence)?.settle(bytes);
      return;
    }
    this.#serve(bytes, peer, message.coordinatorPartition, (response) => {
      this.#post(peer, { type: 'kafka-response', sequence, bytes: copyOf(response) });
    });
  }

  /** A broker has ended or was cut off, so it may never answer. */
  lost(peer: number): void {
    for (const request of [...this.#unanswered.values()])
      if (request.peer === peer) request.settle(undefined);
  }

  #serve(
    bytes: Buffer,
    peer: number,
    coordinatorPartition: number,
    respond: (response: Buffer) => void,
  ): void {
    const from = {
      client: CONNECTION_NUMBERS.peers,
      clientHost: `broker ${peer}`,
      waits: new Set<() => void>(),
    };
    this.#broker.serveMessage({ ...from, bytes, coordinatorPartition }, respond);
  }
}

/** Copies bytes into a buffer of their own, which can be transferred to the other thread. */
function copyOf(bytes: Uint8Array): Uint8Array<ArrayBuffer> {
  return new Uint8Array(bytes);
}
