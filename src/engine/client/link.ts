// A client's connection to one broker, independent of the transport (shared memory, host socket or TCP).

import type { TidemarkError } from '../common/errors.ts';
import type {
  FetchRequest,
  FetchResponse,
  ListOffsetsRequest,
  ListOffsetsResponse,
  ProduceRequest,
  RequestType,
} from '../shared/client-requests.ts';

/** An encoded batch on its way to the leader of its partition. */
export interface OutboundBatch extends Readonly<ProduceRequest> {
  /** The encoded batch, without its CRC. The link copies the bytes, and writes the CRC into the copy. */
  readonly bytes: Uint8Array;
  readonly transactionalId?: string | null;
  /** Called when the link sends the batch. From then on, a broker may have written it. */
  sent(): void;
  settle(baseOffset: number): void;
  fail(error: TidemarkError): void;
}

export interface BatchLink {
  /** Calls the batch's settle() or fail(), synchronously or later, unless the batch is abandoned first. */
  produce(batch: OutboundBatch): void;
  /** Drops the batch if it was not sent yet, and otherwise ignores its response. */
  abandon(batch: OutboundBatch): void;
}

/** How long a client waits for a response, in addition to the time that the broker may wait for records. */
export interface RequestTimeout {
  readonly timeoutMs: number;
}

export interface RequestOptions extends RequestTimeout {
  /** Appears in broker logs and group descriptions. Default: 'tidemark'. */
  readonly clientId?: string;
  /** The newest version of the API that the caller can use. Default: the API's `maxVersion`. */
  readonly version?: number;
  /** Throws if the caller has cancelled the request. A link calls this before it sends a delayed request. */
  requireWanted?(): void;
}

/** Sends Kafka requests to one broker, other than those that read or write records. */
export interface RequestLink {
  /** Rejects if there is no response. The caller must check the response for error codes. */
  request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A>;
}

export interface Link extends BatchLink, RequestLink {
  /** Whether a large response is still arriving over the network. If so, the broker is alive, however long it takes. */
  readonly isReceiving?: boolean;
  /** Calls `onResponse` or `onError`, synchronously or later. The returned function cancels the request. */
  fetch(
    request: FetchRequest & RequestTimeout,
    onResponse: (response: FetchResponse) => void,
    onError: (error: TidemarkError) => void,
  ): () => void;
  /** Finds the offset for a timestamp, or the end of a leader epoch. Calls back like fetch(). */
  offsetForTime(
    request: ListOffsetsRequest & RequestTimeout,
    onResponse: (response: ListOffsetsResponse) => void,
    onError: (error: TidemarkError) => void,
  ): () => void;
}
