// What the charts of queues and of the cluster share.

export const SAMPLES_KEPT_MS = 300_000;
/** Sampling for a page stops this long after its last request. Browsers run the timers of a hidden page once a minute. */
export const UNWATCHED_MS = 90_000;

/** Drops the samples that are too old, or too new because the clock was set back. */
export function withSample<T extends { readonly time: number }>(samples: readonly T[], sample: T): T[] {
  return [
    ...samples.filter(({ time }) => time < sample.time && sample.time - time < SAMPLES_KEPT_MS),
    sample,
  ];
}
