// Client requests about a broker's partitions, and their responses. They are the same for every transport.
import type { ErrorCode } from '../common/errors.ts';
import type { AbortedRecords, Isolation } from '../common/types.ts';

export interface ProduceRequest {
  partitionId: number;
  /** The leader epoch that the client knows, or ANY_EPOCH. */
  epoch: number;
  /** 0, 1, or -1 for all replicas, as in Kafka's protocol. */
  acks: number;
  /** How long the broker may take to respond once it has appended the batch. */
  timeoutMs: number;
}

/**
 * A local producer uses a broker's channels, and shares its codec. A remote one may be any client, so its records
 * are validated; `decompressed` counts what that has cost so far for all batches of its request.
 */
type BatchOrigin =
  | { readonly origin: 'local'; readonly decompressed?: never }
  | { readonly origin: 'remote'; readonly decompressed: { bytes: number } };

export type InboundBatch = ReceivedBatch & BatchOrigin;

/** A batch that has arrived at a broker, and its location in memory. */
interface ReceivedBatch extends ProduceRequest {
  bytes: Uint8Array;
  at: number;
  length: number;
  /** The result of checkRecords(), if the caller has run it. */
  withoutKey?: number | undefined;
}

export interface ProduceResponse {
  error: ErrorCode;
  /** -1 after an error. */
  baseOffset: number;
}

export interface PartitionFetch {
  readonly partitionId: number;
  readonly offset: number;
  /** The response contains at least one batch, however large it is. */
  readonly maxBytes: number;
  /** Whether a follower may serve the fetch. */
  readonly fromAnyReplica: boolean;
  /** The leader epoch that the client knows, or ANY_EPOCH. */
  readonly epoch: number;
  readonly isolation: Isolation;
  /** Whether the broker checks the batches, because the client has got corrupt ones from this offset. */
  readonly verifiesCrc?: boolean;
}

export interface FetchRequest extends PartitionFetch {
  /** How long the broker may wait for records if there are none yet. */
  readonly waitMs: number;
}

/** Whole batches: `bytes` from `from` up to `to`. They are valid only while the response is being handled. */
export interface FetchResponse {
  readonly error: ErrorCode;
  /**
   * The end of what the reader may read: the HWM, or with 'read_committed' the last stable offset. This field
   * and `logStart` are -1 if the broker has no replica.
   */
  readonly hwm: number;
  /** If this is above the requested offset and there is no error, the broker lets the reader skip the deleted records. */
  readonly logStart: number;
  /** The aborted records, in the order of their first offsets. Empty with 'read_uncommitted'. */
  readonly aborted: readonly AbortedRecords[];
  readonly bytes: Uint8Array;
  readonly from: number;
  readonly to: number;
}

/** Special timestamps of ListOffsets. */
export const TIMESTAMP = {
  latest: -1,
  earliest: -2,
  /** The record with the largest timestamp. */
  largest: -3,
  /**
   * The earliest record on the broker itself. Kafka can move older records to a remote store, which does not
   * exist here.
   */
  earliestLocal: -4,
} as const;

export interface ListOffsetsRequest {
  readonly partitionId: number;
  /** Finds the first record at or after this time. For negative numbers, see TIMESTAMP. */
  readonly timestamp: number;
  /** Finds where this leader epoch ended instead, like Kafka's OffsetForLeaderEpoch. */
  readonly endOfEpoch?: number | undefined;
  readonly fromAnyReplica: boolean;
  readonly epoch: number;
  readonly isolation: Isolation;
}

export interface ListOffsetsResponse {
  readonly error: ErrorCode;
  /** -1 if no record was found. */
  readonly offset: number;
  /** The timestamp of the record that was found, or -1. */
  readonly timestamp: number;
  /** The same as `hwm` in a FetchResponse. */
  readonly hwm: number;
}

export interface EncodeOptions {
  readonly clientId?: string | undefined;
  readonly correlationId?: number;
  /** The initial size of the buffer. With a good estimate, the bytes are copied only once. */
  readonly expectedBytes?: number | undefined;
  /** Whether the request starts with its length, as on a TCP connection. */
  readonly isFramed?: boolean;
  /** Whether the caller copies the bytes before it encodes anything else, so that their buffer can be reused. */
  readonly isTransient?: boolean;
}

/** A kind of request that the engine transports as opaque bytes, for the features above it. */
export interface RequestType<Request, Response> {
  readonly key: number;
  readonly name: string;
  readonly minVersion: number;
  readonly maxVersion: number;
  /** Whether the broker may delay the response. Over TCP, such a request needs a connection of its own. */
  readonly isDelayed: boolean;
  /** Whether the response may wait for a sync. Over TCP, such requests share a sync only on separate connections. */
  readonly waitsForSync: boolean;
  /** Encodes the header and the body. */
  encodeRequest(request: Request, version: number, options?: EncodeOptions): Buffer;
  decodeResponse(response: Buffer, version: number): Response;
}
