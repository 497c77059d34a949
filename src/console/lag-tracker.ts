import { reportUnhandled } from '../engine/common/errors.ts';
import { systemClock } from '../engine/platform/clock.ts';
import type { Clock } from '../engine/platform/ports.ts';
import type { GroupDescription } from '../groups/client/types.ts';
import type { PartitionLag } from './cluster-calls.ts';
import { sum } from './cluster-status.ts';

/**
 * The time between two measurements. Kafka's consumers commit every five seconds by default, so a healthy group commits
 * several times per interval.
 */
const INTERVAL_MS = 15_000;

type Describe = (group: string) => Promise<Pick<GroupDescription, 'members' | 'partitions'>>;

/** Finds the consumer groups whose lag is growing. It measures one group at a time, and only while a page is open. */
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

  /**
   * Returns the groups whose lag grew in the last measurement. Starts a new measurement in the background if it is due.
   */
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
      // If the group has members, ignore its leftover offsets for topics that no member reads any more.
      const topics = new Set(members.flatMap((member) => member.partitions.map(({ topic }) => topic)));
      const read = partitions.filter(({ topic }) => members.length === 0 || topics.has(topic));
      const before = earlier.get(group);
      // A cached description is the same object as last time and says nothing new, so keep the previous result.
      if (before?.partitions === partitions) groups.set(group, before);
      else groups.set(group, { partitions, isGrowing: fallsBehind(before?.partitions ?? [], read) });
    }
    this.#groups = groups;
    this.#dueMs = this.#clock.nowMs() + INTERVAL_MS;
  }
}

/**
 * Whether the group is falling behind in any partition. A larger lag alone does not prove that, because a healthy
 * group's lag varies too. The group must also have failed to reach the offset at which the log ended in the `earlier`
 * measurement. It may be one offset short, because the last offset can be a transaction marker.
 */
function fallsBehind(earlier: readonly PartitionLag[], latest: readonly PartitionLag[]): boolean {
  const byName = new Map(earlier.map((each) => [`${each.topic}-${each.partition}`, each]));
  return latest.some(({ topic, partition, offset, lag }) => {
    const before = byName.get(`${topic}-${partition}`);
    return before !== undefined && lag > before.lag && offset + 1 < before.offset + before.lag;
  });
}
