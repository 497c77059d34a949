/** 2027-01-15. Fake clocks and simulated clusters start at this time, and the fixtures' records carry it. */
export const TEST_DATE_MS = 1_800_000_000_000;
/** The time of the batches that simulations encode by hand. Retention and compaction treat them as old. */
export const OLD_DATE_MS = 1_700_000_000_000;
