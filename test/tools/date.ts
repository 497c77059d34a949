/** 2027-01-15. Fake clocks and simulated clusters start at this time, and the log fixtures' records carry it. */
export const TEST_DATE_MS = 1_800_000_000_000;
/** The time of the batches that tests encode by hand. It is in the past on fake clocks and on the real one. */
export const OLD_DATE_MS = 1_700_000_000_000;

export async function inTimeZone(timeZone: string, run: () => unknown): Promise<void> {
  const original = process.env.TZ;
  process.env.TZ = timeZone;
  try {
    await run();
  } finally {
    if (original === undefined) delete process.env.TZ;
    else process.env.TZ = original;
  }
}
