import type { RequestType } from '../shared/client-requests.ts';
import {
  type BrokerServices,
  CONNECTION_NUMBERS,
  type PeerLink,
  type PeerRequestOptions,
} from './broker-services.ts';

/** A Kafka protocol request from one broker to another. */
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

export type PeerMessageHost = Pick<BrokerServices, 'id' | 'clock' | 'serveMessage'>;

interface PendingRequest {
  readonly peer: number;
  /** `response` is undefined if none will come. */
  settle(response: Buffer | undefined): void;
}

/**
 * Sends Kafka protocol requests between brokers, over the ports that followers use to fetch. The handlers are
 * the same as for clients. Responses to requests that have timed out are ignored.
 */
export class PeerMessages implements PeerLink {
  readonly #broker: PeerMessageHost;
  /** Returns false if that broker cannot be reached now. */
  readonly #post: (peer: number, message: PeerRequest | PeerResponse) => boolean;
  readonly #pending = new Map<number, PendingRequest>();
  #sequence = 0;

  constructor(broker: PeerMessageHost, post: (peer: number, message: PeerRequest | PeerResponse) => boolean) {
    this.#broker = broker;
    this.#post = post;
  }

  /** Whether responses are outstanding. The thread must then poll its ports. */
  get isWaiting(): boolean {
    return this.#pending.size > 0;
  }

  async request<Q, A>(
    peer: number,
    api: RequestType<Q, A>,
    request: NoInfer<Q>,
    { version, timeoutMs, coordinatorPartition = -1 }: PeerRequestOptions,
  ): Promise<A | undefined> {
    const bytes = api.encodeRequest(request, version, { clientId: `broker ${this.#broker.id}` });
    const response = await new Promise<Buffer | undefined>((resolve) => {
      if (peer === this.#broker.id) {
        // A request that fails may get no response.
        const cancel = this.#broker.clock.schedule(timeoutMs, () => resolve(undefined));
        this.#serve(bytes, peer, coordinatorPartition, (reply) => {
          cancel();
          resolve(reply);
        });
        return;
      }
      const sequence = ++this.#sequence;
      const settle = (response: Buffer | undefined): void => {
        this.#pending.delete(sequence);
        cancel();
        resolve(response);
      };
      const cancel = this.#broker.clock.schedule(timeoutMs, () => settle(undefined));
      this.#pending.set(sequence, { peer, settle });
      // The port transfers the buffer, so the bytes need one of their own.
      const copy = new Uint8Array(bytes);
      if (!this.#post(peer, { type: 'kafka-request', sequence, bytes: copy, coordinatorPartition }))
        settle(undefined);
    });
    return response === undefined ? undefined : api.decodeResponse(response, version);
  }

  onMessage(peer: number, message: PeerRequest | PeerResponse): void {
    const { sequence } = message;
    const bytes = Buffer.from(message.bytes.buffer, message.bytes.byteOffset, message.bytes.length);
    if (message.type === 'kafka-response') {
      this.#pending.get(sequence)?.settle(bytes);
      return;
    }
    this.#serve(bytes, peer, message.coordinatorPartition, (response) => {
      this.#post(peer, { type: 'kafka-response', sequence, bytes: new Uint8Array(response) });
    });
  }

  /** Fails the requests to a broker that has stopped or become unreachable. */
  onPeerLost(peer: number): void {
    for (const request of [...this.#pending.values()]) if (request.peer === peer) request.settle(undefined);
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
