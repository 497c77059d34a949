/*
 * The layout of the workspace, the only memory that the kernels write apart from their outputs. Each instance has its
 * own workspace, whose address is passed with each call. This lets many threads share one memory. The CRC's fold buffer
 * and the compressors' match table overlap, because neither is needed after its call returns.
 *
 *   0          16,384         36,144      39,488     40,336     40,560    40,960
 *   +----------+--------------+-----------+----------+----------+---------+
 *   | 16 CRC   | fold, or the | tail of   | tail of  | tail of  | not     |
 *   | tables   | match table  | 16 B fold | 4 B fold | 1 B fold | used    |
 *   +----------+--------------+-----------+----------+----------+---------+
 */

export const WORKSPACE_BYTES: usize = 40960;

/** Sixteen tables of 256 words, written once by prepare(). */
export const CRC_TABLES: usize = 0;

/**
 * The buffer in which crc32c.ts folds a message. It has 16 spare bytes at each end, because a fold writes zeros just
 * before and after its data.
 */
export const FOLD: usize = 16400;

export const TAIL_OF_16: usize = 36144;
export const TAIL_OF_4: usize = 39488;
export const TAIL_OF_1: usize = 40336;

/** The compressors' hash table of earlier input positions. It takes 16 KiB, and is cleared before each use. */
export const MATCH_TABLE: usize = 16400;
