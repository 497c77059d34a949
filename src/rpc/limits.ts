// The limits of requests and responses, each with its reason.
import { MIB } from '../engine/common/limits.ts';

/**
 * The maximum length of a group id, member id or transactional id from a TCP client. Brokers keep these ids for days.
 * It also limits an assignor's name, and a topic name that a handler would copy for each partition.
 */
export const MAX_NAME_LENGTH = 1_000;

/**
 * The largest response that a TCP client accepts, and the largest message that is encoded. It is this high because
 * Apache Kafka may be configured for batches of up to 100 MiB. The client allocates memory only as the bytes arrive.
 */
export const MAX_TCP_RESPONSE_BYTES = 128 * MIB;
