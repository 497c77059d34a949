// The limits of requests and responses, each with its reason.
import { MIB } from '../engine/common/limits.ts';

/** Applies to group, member and transactional ids, which brokers keep for days. */
export const MAX_NAME_LENGTH = 1_000;

/**
 * The largest response that a TCP client accepts. Apache Kafka may be configured for batches of up to 100
 * MiB. A length prefix alone allocates no memory.
 */
export const MAX_TCP_RESPONSE_BYTES = 128 * MIB;
