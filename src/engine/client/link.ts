// A client's way to one broker. The requests are the same whatever carries them: see local/ and tcp/.

import type { TidemarkError } from '../common/errors.ts';
import type {
  FetchAnswer,
  FetchRequest,
  ListOffsetsAnswer,
  ListOffsetsRequest,
  ProduceRequest,
  RequestType,
} from '../shared/client-requests.ts';

/** An encoded batch on its way to the leader of its partition. */
export interface OutboundBatch extends Readonly<ProduceRequest> {
  /** Complete except for the CRC, which the link computes where it copies the batch to. */
  readonly bytes: Uint8Array;
  readonly transactionalId?: string | null;
  /** The bytes have been copied: the caller may reuse their memory. */
  sent(): void;
  settle(baseOffset: number): void;
  fail(error: TidemarkError): void;
}

/** Sends batches to one broker. */
export interface BatchLink {
  /** Calls settle() or fail() of the batch, at once or later, unless it is abandoned first. */
  produce(batch: OutboundBatch): void;
  /** Ignores the answer to this batch. */
  abandon(batch: OutboundBatch): void;
}

/** How long a client waits for an answer, besides the time that it allows the broker to wait for records. */
export interface Patience {
  readonly timeoutMs: number;
}

export interface RequestOptions extends Patience {
  /** A name for the logs of brokers and for descriptions of groups. Default: 'tidemark'. */
  readonly clientId?: string;
  /** The newest version that the caller can use. Default: the newest one that is declared. */
  readonly version?: number;
}

/** Sends requests of Kafka's protocol to one broker: everything that is not about records. */
export interface RequestLink {
  /** Rejects if there is no response. Errors in the response are the caller's. */
  request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A>;
}

export interface Link extends BatchLink, RequestLink {
  /** Calls `take` or `fail`, at once or later. The returned function cancels that. */
  fetch(
    request: FetchRequest & Patience,
    take: (answer: FetchAnswer) => void,
    fail: (error: TidemarkError) => void,
  ): () => void;
  /** Finds the first record that is not older than a timestamp. Calls back as fetch() does. */
  offsetForTime(
    request: ListOffsetsRequest & Patience,
    take: (answer: ListOffsetsAnswer) => void,
    fail: (error: TidemarkError) => void,
  ): () => void;
}
