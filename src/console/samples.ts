// Sampling helpers that the queue charts and the cluster charts share.

export const SAMPLES_KEPT_MS = 300_000;
/**
 * Sampling stops this long after a page's last request. It is more than a minute, because browsers may run the timers
 * of a background tab only once a minute.
 */
export const UNWATCHED_MS = 90_000;

/**
 * Returns the samples with `sample` appended. Drops expired samples, and samples that lie in the future because the
 * clock was set back.
 */
export function withSample<T extends { readonly time: number }>(samples: readonly T[], sample: T): T[] {
  return [
    ...samples.filter(({ time }) => time < sample.time && sample.time - time < SAMPLES_KEPT_MS),
    sample,
  ];
}
