import { TidemarkError } from '../../engine/common/errors.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import type { CheckedConsumerOptions } from './consumer-options.ts';
import type { PartitionFetcher } from './partition-fetcher.ts';

const CHECKS_PER_TIMEOUT = 10;
const MIN_CHECK_INTERVAL_MS = 100;
const MAX_NAMED_PARTITIONS = 5;

/** The first unfinished offset of a partition, and when a check first saw that offset. */
interface Unfinished {
  readonly offset: number;
  readonly sinceMs: number;
}

/**
 * Calls `warn` at each check that finds a partition which is being processed, but has not advanced for
 * `rebalanceTimeoutMs`. Returns a function that stops the checks.
 *
 * The consumer stays in its group. Evicting it would repeat work that is merely slow, and pass a record that hangs on
 * to the next member.
 */
export function watchStuckPartitions(
  clock: Clock,
  { group, rebalanceTimeoutMs }: Pick<CheckedConsumerOptions<unknown>, 'group' | 'rebalanceTimeoutMs'>,
  processing: () => readonly PartitionFetcher[],
  warn: (error: TidemarkError) => void,
): () => void {
  let previous = new Map<PartitionFetcher, Unfinished>();
  return clock.every(Math.max(MIN_CHECK_INTERVAL_MS, rebalanceTimeoutMs / CHECKS_PER_TIMEOUT), () => {
    const nowMs = clock.nowMs();
    const current = new Map<PartitionFetcher, Unfinished>();
    const stuck: string[] = [];
    for (const fetcher of processing()) {
      const offset = fetcher.progress?.done;
      if (offset === undefined) continue;
      const known = previous.get(fetcher);
      const sinceMs = known?.offset === offset ? known.sinceMs : nowMs;
      current.set(fetcher, { offset, sinceMs });
      if (nowMs - sinceMs >= rebalanceTimeoutMs)
        stuck.push(`offset ${offset} in partition ${fetcher.partition} of '${fetcher.topic}'`);
    }
    previous = current;
    if (stuck.length === 0) return;
    const unnamed = stuck.splice(MAX_NAMED_PARTITIONS).length;
    if (unnamed > 0) stuck.push(`and ${unnamed} more`);
    const message = `A handler or loop of group '${group}' has not advanced for ${rebalanceTimeoutMs} ms, at ${stuck.join(', ')}. If it hangs, give its work a timeout. If it is only slow, raise rebalanceTimeoutMs.`;
    warn(new TidemarkError('SLOW_CONSUMER', message));
  });
}
