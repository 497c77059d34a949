// The limits of the TCP listener and the TCP client, each with its reason.
import { assertLimits, KIB, MAX_LARGE_MESSAGE_BYTES, MIB } from '../engine/common/limits.ts';

/** The largest request of a remote client. Kafka's default is 100 MiB; its producers send 1 MiB. */
export const MAX_REQUEST_BYTES = 16 * MIB;

/** The largest request without records, plus an allowance per partition in the cluster. */
export const MAX_PLAIN_REQUEST_BYTES = 2 * MIB;
export const PLAIN_BYTES_PER_PARTITION = KIB;

/**
 * Topics, partitions and other array elements in one request of a remote client. Each takes tens of
 * microseconds, during which the broker serves no other client.
 */
export const MAX_REQUEST_ELEMENTS = 10_000;

/** An allowance per partition in the cluster: a request may name all of them, with their replicas. */
export const ELEMENTS_PER_PARTITION = 8;

/** A batch that decompresses to more is validated in the background pool. This much takes up to 15 ms. */
export const MAX_INLINE_DECOMPRESSED_BYTES = 2 * MIB;

/**
 * A request may decompress to this size without delay. For the excess, its client is throttled to the rate
 * below.
 */
export const DECOMPRESSED_BURST_BYTES = 16 * MIB;
export const DECOMPRESSED_BYTES_PER_SECOND = 40 * MIB;

/** The most record data in one fetch response, over all partitions. It is copied out of the logs. */
export const FETCH_RESPONSE_BYTES = 4 * MIB;

/**
 * Partitions in all fetch sessions of a broker, at about 250 bytes each. Beyond that, clients send full fetch
 * requests.
 */
export const MAX_FETCH_SESSION_PARTITIONS = 200_000;

/** Partitions in all waiting requests of a broker, at a kilobyte each. */
export const MAX_WAITING_PARTITIONS = 100_000;

/** How much a client buffers in a socket. Further batches wait where they can still be combined. */
export const MAX_UNSENT_BYTES = MIB;

/** Per connection. Kafka's clients send 5 by default. */
export const MAX_IN_FLIGHT_REQUESTS = 100;

/** A connection is no longer read while this many bytes are buffered in either direction. */
export const CONNECTION_BUFFER_BYTES = 2 * MIB;

/** The largest connection buffer that is pooled for reuse, and the total size of a broker's idle buffers. */
export const MAX_POOLED_BUFFER_BYTES = 4 * MIB;
export const BUFFER_POOL_BYTES = 16 * MIB;

/** Buffered bytes over all connections of a broker, without the requests that have a reservation. */
export const LISTENER_BUFFER_BYTES = 256 * MIB;

/** After a wrong password, the same user's next login waits this long. Clients wait ten seconds for a login. */
export const GUESS_INTERVAL_MS = 1_000;

assertLimits([[MAX_LARGE_MESSAGE_BYTES < MAX_REQUEST_BYTES, 'the largest batch fits a request']]);
