// The limits of consumer groups, each with its reason.
import { KIB, MIB } from '../engine/common/limits.ts';

/** Memory for the subscriptions and assignments of one client host's group members, per broker. */
export const MAX_GROUP_BYTES_PER_HOST = 64 * MIB;

/**
 * Beyond MAX_GROUP_BYTES_PER_HOST, a client host may add committed offsets only at this rate. Brokers
 * keep offsets for a week, and a consumer needs a few hundred bytes per partition, once.
 */
export const NEW_OFFSETS_BYTES_PER_SECOND = 100 * KIB;

/** The output of one record in exactlyOnce, and of one of its transactions. It fits into the producer's buffer. */
export const MAX_OUTPUT_BYTES = 8 * MIB;

/** The sum of `maxBytes` over the partitions that prefetch, in all consumers of one client. */
export const MAX_PREFETCH_BYTES = 32 * MIB;

/**
 * A partition without a share of MAX_PREFETCH_BYTES still makes one "small fetch" at a time. These bytes are divided
 * among the consumers of a client, and then among the partitions of each consumer, to give the size of a small fetch.
 * So a few partitions keep their speed beside a slow consumer, and thousands of partitions need little memory.
 */
export const SMALL_FETCH_BYTES_PER_CLIENT = 8 * MIB;

/** The minimum size of a small fetch, so that a client with thousands of partitions still gets many records per request. */
export const MIN_SMALL_FETCH_BYTES = 32 * KIB;
