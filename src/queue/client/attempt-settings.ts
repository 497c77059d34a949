// The settings for the attempts of a job. What the job's sender has set comes before the options of the
// worker's queue.
import { MAX_JOB_ATTEMPTS, MAX_JOB_DELAY_MS, MAX_JOB_LEASE_MS } from '../../engine/common/limits.ts';
import type { ReadRecord } from '../../engine/common/types.ts';

export interface AttemptSettings {
  readonly attempts: number;
  readonly backoffBaseMs: number;
  readonly backoffMaxMs: number;
  readonly timeoutMs: number;
}

/**
 * Each setting with its header in the job's record, and with the smallest and the largest value. The leader
 * of the partition reads the first header too.
 */
const HEADERS = [
  ['attempts', 'tidemark-max-attempts', 1, MAX_JOB_ATTEMPTS],
  ['backoffBaseMs', 'tidemark-backoff-base-ms', 0, MAX_JOB_DELAY_MS],
  ['backoffMaxMs', 'tidemark-backoff-max-ms', 0, MAX_JOB_DELAY_MS],
  ['timeoutMs', 'tidemark-timeout-ms', 1, MAX_JOB_LEASE_MS],
] as const;

export const ATTEMPT_HEADERS: readonly string[] = HEADERS.map(([, header]) => header);

export function attemptHeaders(settings: Partial<AttemptSettings>): Readonly<Record<string, string>> {
  const given = HEADERS.filter(([name]) => settings[name] !== undefined);
  return Object.fromEntries(given.map(([name, header]) => [header, `${settings[name]}`]));
}

/** Ignores invalid headers: any Kafka client may write them. */
export function settingsOfJob({ headers }: ReadRecord, ofQueue: AttemptSettings): AttemptSettings {
  if (headers.length === 0) return ofQueue;
  const settings = { ...ofQueue };
  for (const [name, header, min, max] of HEADERS) {
    const text = String(headers.find(([each]) => each === header)?.[1]);
    if (/^\d{1,15}$/.test(text) && Number(text) >= min) settings[name] = Math.min(Number(text), max);
  }
  return settings;
}
