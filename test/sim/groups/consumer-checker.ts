import type { GroupShard } from '../../../src/groups/core/group-shard.ts';
import { idOf } from '../../groups/core/consumer/consumer-client.ts';
import type { Violate } from '../component-run.ts';

/** What must hold for the members of a group in the newer protocol, as they see it. */
export class ConsumerChecker {
  /** How often a member has got a partition. */
  moves = 0;
  readonly #violate: Violate;
  /** Maps each partition to who has it. The group may give it to others once the session of that member can have ended. */
  readonly #holders = new Map<string, { readonly member: string; readonly untilMs: number }>();
  /** Maps each partition to the highest offset that was acknowledged. */
  readonly #committed = new Map<number, number>();
  #offset = 0;

  constructor(violate: Violate) {
    this.#violate = violate;
  }

  /** These are all that the member has now. */
  holds(member: string, partitions: ReadonlySet<string>, untilMs: number, nowMs: number): void {
    for (const [partition, holder] of this.#holders)
      if (holder.member === member && !partitions.has(partition)) this.#holders.delete(partition);
    for (const partition of partitions) {
      if (!partition.startsWith(idOf('t')))
        this.#violate('A member gets no topic that it may not see', `${member} gets partition ${partition}`);
      const holder = this.#holders.get(partition);
      if (holder?.member !== member) this.moves++;
      if (holder !== undefined && holder.member !== member && nowMs < holder.untilMs)
        this.#violate(
          'No partition has two members',
          `${member} gets partition ${partition}, which ${holder.member} has`,
        );
      this.#holders.set(partition, { member, untilMs });
    }
  }

  removed(member: string, error: string): void {
    this.#violate('A member that sends its heartbeats keeps its place', `${member} hears ${error}`);
  }

  /** Each member begins where the one before has committed, so offsets rise. */
  nextOffset(): number {
    return ++this.#offset;
  }

  committed(partition: number, offset: number): void {
    this.#committed.set(partition, Math.max(offset, this.#committed.get(partition) ?? 0));
  }

  /** Compares what members were told with what the coordinator knows. */
  check({ offsets }: GroupShard, group: string): void {
    for (const [partition, offset] of this.#committed) {
      const known = offsets.committed(group, 't', partition)?.offset ?? -1;
      if (known < offset)
        this.#violate(
          'Committed offsets stay, and no member commits for a partition that others have',
          `offset ${offset} of partition ${partition} was acknowledged, and is now ${known}`,
        );
    }
  }
}
