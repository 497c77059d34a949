// The limits of consumer groups, each with its reason.
import { KIB, MIB } from '../engine/common/limits.ts';

/** How many assignors a member may offer. Choosing among them takes quadratic time, and clients offer only a few. */
export const MAX_PROTOCOLS = 32;

/** The maximum memory that a broker uses for the subscriptions and assignments of all members from one client host. */
export const MAX_GROUP_BYTES_PER_HOST = 64 * MIB;

/**
 * The rate at which a client host may add new committed offsets, after an initial burst of MAX_GROUP_BYTES_PER_HOST.
 * The rate is limited because brokers keep offsets in memory, by default for a week. An ordinary consumer adds only a
 * few hundred bytes per partition, with its first commit.
 */
export const NEW_OFFSETS_BYTES_PER_SECOND = 100 * KIB;

/**
 * With exactlyOnce, the maximum output per input record and per transaction. This much fits into the producer's buffer.
 */
export const MAX_OUTPUT_BYTES = 8 * MIB;

/**
 * The prefetch limit that all consumers of one client share. Each partition that prefetches reserves `maxBytes` of it.
 */
export const MAX_PREFETCH_BYTES = 32 * MIB;

/**
 * When MAX_PREFETCH_BYTES is used up, each remaining partition still makes one "small fetch" at a time. The size of a
 * small fetch is this budget, divided by the number of the client's consumers, and then by the consumer's partition
 * count. So a consumer with few partitions stays fast, and a consumer with thousands of partitions needs little memory.
 * This applies only to local clients. A TCP client always requests `maxBytes`.
 */
export const SMALL_FETCH_BYTES_PER_CLIENT = 8 * MIB;

/**
 * The minimum size of a small fetch, so that a client with thousands of partitions still gets many records per request.
 */
export const MIN_SMALL_FETCH_BYTES = 32 * KIB;
