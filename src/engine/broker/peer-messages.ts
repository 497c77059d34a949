import { InFlight } from '../common/in-flight.ts';
import { PendingCalls } from '../shared/calls.ts';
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

type LocalBroker = Pick<BrokerServices, 'id' | 'clock' | 'serveMessage'>;

/**
 * Sends Kafka protocol requests between brokers, over the ports that followers use to fetch. The handlers are
 * the same as for clients. Responses to requests that have timed out are ignored.
 */
export class PeerMessages implements PeerLink {
  readonly #broker: LocalBroker;
  /** Posts a message to another broker. Returns false if that broker cannot be reached now. */
  readonly #post: (peer: number, message: PeerRequest | PeerResponse) => boolean;
  /** The requests that wait for a response, each with the id of the broker that it was sent to. */
  readonly #pending = new PendingCalls<number>();

  constructor(broker: LocalBroker, post: (peer: number, message: PeerRequest | PeerResponse) => boolean) {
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
    const response = await (peer === this.#broker.id
      ? this.#serveOwn(bytes, coordinatorPartition, timeoutMs)
      : this.#send(peer, bytes, coordinatorPartition, timeoutMs));
    // An empty response means that the handler has failed.
    return response === undefined || response.length === 0
      ? undefined
      : api.decodeResponse(response, version);
  }

  onMessage(peer: number, message: PeerRequest | PeerResponse): void {
    const { sequence } = message;
    const bytes = Buffer.from(message.bytes.buffer, message.bytes.byteOffset, message.bytes.length);
    if (message.type === 'kafka-response') {
      this.#pending.get(sequence)?.resolve(bytes);
      return;
    }
    this.#serve(bytes, peer, message.coordinatorPartition, (response) => {
      this.#post(peer, { type: 'kafka-response', sequence, bytes: new Uint8Array(response) });
    });
  }

  /** Fails the requests to a broker that has stopped or become unreachable. */
  onPeerLost(peer: number): void {
    for (const [, { context, resolve }] of this.#pending) if (context === peer) resolve(undefined);
  }

  #send(peer: number, request: Buffer, coordinatorPartition: number, timeoutMs: number) {
    let cancelTimeout: () => void;
    const response = this.#pending.call<Buffer | undefined>(peer, (sequence) => {
      const giveUp = () => this.#pending.get(sequence)?.resolve(undefined);
      cancelTimeout = this.#broker.clock.schedule(timeoutMs, giveUp);
      // Copy the request into a buffer of its own, because posting transfers the whole buffer to the other thread.
      const bytes = new Uint8Array(request);
      if (!this.#post(peer, { type: 'kafka-request', sequence, bytes, coordinatorPartition })) giveUp();
    });
    return response.finally(() => cancelTimeout());
  }

  #serveOwn(request: Buffer, coordinatorPartition: number, timeoutMs: number) {
    return new Promise<Buffer | undefined>((resolve) => {
      // Even a request to this broker needs a timeout, because a handler that fails may never respond.
      const cancelTimeout = this.#broker.clock.schedule(timeoutMs, () => resolve(undefined));
      this.#serve(request, this.#broker.id, coordinatorPartition, (response) => {
        cancelTimeout();
        resolve(response);
      });
    });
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
      waits: new InFlight<() => void>(),
    };
    this.#broker.serveMessage({ ...from, bytes, coordinatorPartition }, (pieces) =>
      respond(Buffer.concat(pieces)),
    );
  }
}
