// The limits of the TCP listener and the TCP client.
import { assertLimits, KIB, MAX_LARGE_MESSAGE_BYTES, MIB } from '../engine/common/limits.ts';

/**
 * The largest request of a TCP client. Kafka's default limit is 100 MiB, but by default its producers
 * send at most 1 MiB.
 */
export const MAX_REQUEST_BYTES = 16 * MIB;

/**
 * The size limit for requests other than Produce and SyncGroup. It grows by PLAIN_BYTES_PER_PARTITION for each
 * partition in the cluster.
 */
export const MAX_PLAIN_REQUEST_BYTES = 2 * MIB;
export const PLAIN_BYTES_PER_PARTITION = KIB;

/**
 * The base limit for the number of topics, partitions and other array elements in a request of a TCP client. Each
 * element takes tens of microseconds, during which the broker serves no other client.
 */
export const MAX_REQUEST_ELEMENTS = 10_000;

/**
 * How many more array elements a request may have for each partition in the cluster. This lets a request name all
 * partitions, with their replicas.
 */
export const ELEMENTS_PER_PARTITION = 8;

/**
 * A batch that decompresses to more than this is validated in the background pool. Validating this much on the broker's
 * thread takes up to 15 ms.
 */
export const MAX_INLINE_DECOMPRESSED_BYTES = 2 * MIB;

/**
 * How long a closing broker goes on with the produce requests that it has begun, for all of them together. Without
 * this limit, decompression bombs could use up the time that the broker has for syncing its logs.
 */
export const FINISH_REQUESTS_MS = 1_000;

/**
 * If a request decompresses to more than this, the client's next request is delayed. The delay is the excess divided by
 * DECOMPRESSED_BYTES_PER_SECOND.
 */
export const DECOMPRESSED_BURST_BYTES = 16 * MIB;
export const DECOMPRESSED_BYTES_PER_SECOND = 40 * MIB;

/**
 * The maximum size of the records in one fetch response, over all partitions. The broker has to copy them from the
 * logs. Only the first batch with records may exceed the limit.
 */
export const FETCH_RESPONSE_BYTES = 4 * MIB;

/**
 * The maximum number of partitions in all fetch sessions of a broker. Each takes about 250 bytes. Beyond this limit,
 * clients get no session, and send full fetch requests.
 */
export const MAX_FETCH_SESSION_PARTITIONS = 200_000;

/**
 * How many more partitions than the cluster has a fetch session may grow to. A client may still fetch deleted topics,
 * or know of new topics before the broker does. A full fetch request can name about as many.
 */
export const MAX_EXTRA_SESSION_PARTITIONS = 3_000;

/**
 * Once a broker's long polls wait for this many partitions, only fetches of few partitions may still wait. Each
 * partition takes about a kilobyte.
 */
export const MAX_WAITING_PARTITIONS = 100_000;

/**
 * How many unsent bytes a client buffers in a socket. Further batches stay in the client's queue, where they can still
 * be combined into larger requests.
 */
export const MAX_UNSENT_BYTES = MIB;

/** The maximum number of requests in progress on one connection. Kafka's clients send up to 5 by default. */
export const MAX_IN_FLIGHT_REQUESTS = 100;

/**
 * The buffer limit of a connection, in each direction. With this many bytes of queued requests, the broker stops
 * reading the socket. With this many bytes of unsent responses, it stops serving the requests.
 */
export const CONNECTION_BUFFER_BYTES = 2 * MIB;

/** The largest connection buffer that is pooled for reuse, and the total size of a broker's idle buffers. */
export const MAX_POOLED_BUFFER_BYTES = 4 * MIB;
export const BUFFER_POOL_BYTES = 16 * MIB;

/**
 * The maximum number of bytes that all connections of a broker buffer together. Large requests are excluded, because
 * the RequestBudget limits them.
 */
export const LISTENER_BUFFER_BYTES = 256 * MIB;

/**
 * The minimum time from a failed password check to the next check for the same user. That is well within the ten
 * seconds after which clients give up on a login.
 */
export const GUESS_INTERVAL_MS = 1_000;

assertLimits([[MAX_LARGE_MESSAGE_BYTES < MAX_REQUEST_BYTES, 'the largest batch fits a request']]);
