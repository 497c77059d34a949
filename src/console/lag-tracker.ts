import { reportUnhandled } from '../engine/common/errors.ts';
import { systemClock } from '../engine/platform/clock.ts';
import type { Clock } from '../engine/platform/ports.ts';
import type { GroupDescription } from '../groups/client/types.ts';
import type { PartitionLag } from './cluster-calls.ts';
import { sum } from './cluster-status.ts';

/** Kafka's consumers commit every five seconds by default, so a healthy group has committed several times in between. */
const INTERVAL_MS = 15_000;

type Describe = (group: string) => Promise<Pick<GroupDescription, 'members' | 'partitions'>>;

/** Finds the groups whose lag is growing. It measures only while a page asks, and one group at a time. */
export class LagTracker {
  readonly #list: () => Promise<readonly { group: string }[]>;
  readonly #describe: Describe;
  readonly #clock: Clock;
  #groups = new Map<string, { readonly partitions: readonly PartitionLag[]; readonly isGrowing: boolean }>();
  #dueMs = 0;

  constructor(list: () => Promise<readonly { group: string }[]>, describe: Describe, clock = systemClock) {
    this.#list = list;
    this.#describe = describe;
    this.#clock = clock;
  }

  /** Returns the result of the last measurement at once, and starts the next one if it is due. */
  growing(): { group: string; lag: number }[] {
    if (this.#clock.nowMs() >= this.#dueMs) this.#measure().catch(reportUnhandled);
    return [...this.#groups]
      .filter(([, { isGrowing }]) => isGrowing)
      .map(([group, { partitions }]) => ({ group, lag: sum(partitions, ({ lag }) => Math.max(lag, 0)) }));
  }

  async #measure(): Promise<void> {
    this.#dueMs = Number.POSITIVE_INFINITY;
    const earlier = this.#groups;
    const groups: typeof earlier = new Map();
    for (const { group } of await this.#list().catch(() => [])) {
      const { members, partitions } = await this.#describe(group).catch(() => ({
        members: [],
        partitions: [],
      }));
      // A running group keeps the offsets of topics that it no longer reads.
      const topics = new Set(members.flatMap((member) => member.partitions.map(({ topic }) => topic)));
      const read = partitions.filter(({ topic }) => members.length === 0 || topics.has(topic));
      const before = earlier.get(group);
      // The description of a large group is cached, and may be the same as last time.
      if (before?.partitions === partitions) groups.set(group, before);
      else groups.set(group, { partitions, isGrowing: fallsBehind(before?.partitions ?? [], read) });
    }
    this.#groups = groups;
    this.#dueMs = this.#clock.nowMs() + INTERVAL_MS;
  }
}

/**
 * Whether the lag of a partition has grown, and the group has not even reached the end that the log had last time. A
 * healthy group's lag varies too, but it reaches that end, except for one offset, which may be a transaction marker.
 */
function fallsBehind(earlier: readonly PartitionLag[], latest: readonly PartitionLag[]): boolean {
  const byName = new Map(earlier.map((each) => [`${each.topic}-${each.partition}`, each]));
  return latest.some(({ topic, partition, offset, lag }) => {
    const before = byName.get(`${topic}-${partition}`);
    return before !== undefined && lag > before.lag && offset + 1 < before.offset + before.lag;
  });
}
