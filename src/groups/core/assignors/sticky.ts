// Members keep their partitions, unless one has to move to keep the shares even.
import { type Assignor, byMemberId, emptyDraft, give, type Subscriber } from './assignor.ts';

export const sticky = stickyAssignor('sticky', false);
export const cooperativeSticky = stickyAssignor('cooperative-sticky', true);

interface Partition {
  readonly topic: string;
  readonly number: number;
  /** The members that say they own it, and the one to believe. */
  readonly claimants: Set<Subscriber>;
  owner: Subscriber | undefined;
}

/** A member and its new partitions. What it keeps comes first. */
interface Share {
  readonly member: Subscriber;
  readonly partitions: Partition[];
}

/** Maps a topic to the shares of its subscribers. */
type Subscribers = ReadonlyMap<string, readonly Share[]>;

type MayMove = (partition: Partition, from: Share) => boolean;

interface Handover {
  readonly partition: Partition;
  readonly from: Share;
  readonly to: Share;
  /** The handover to `from` that makes up for this one. */
  readonly before: Handover | undefined;
}

function stickyAssignor(name: string, isCooperative: boolean): Assignor {
  return {
    name,
    isCooperative,
    assign(partitionCounts, members) {
      const draft = emptyDraft(members);
      for (const { member, partitions } of shareOut(partitionCounts, members))
        for (const partition of partitions.sort(byTopic))
          if (!isCooperative || !isHeldByAnother(partition, member))
            give(draft, member.memberId, partition.topic, partition.number);
      return draft;
    },
  };
}

function isHeldByAnother({ claimants, owner }: Partition, member: Subscriber): boolean {
  return claimants.size > 0 && owner !== member;
}

function shareOut(partitionCounts: ReadonlyMap<string, number>, members: readonly Subscriber[]): Share[] {
  const shares = [...members].sort(byMemberId).map((member): Share => ({ member, partitions: [] }));
  const subscribers = new Map(
    [...partitionCounts.keys()].map((topic) => [
      topic,
      shares.filter(({ member }) => member.topics.includes(topic)),
    ]),
  );
  distribute(findOwners(partitionCounts, members), subscribers);
  // At first only partitions that are new to their members move. If that suffices, all owners keep theirs:
  // this is also why a cooperative rebalance ends after its second round.
  balance(shares, subscribers, ({ owner }, { member }) => owner !== member);
  balance(shares, subscribers, () => true);
  return shares;
}

function findOwners(
  partitionCounts: ReadonlyMap<string, number>,
  members: readonly Subscriber[],
): Partition[] {
  const partitionsOf = new Map<string, Partition[]>();
  for (const [topic, count] of partitionCounts) {
    const make = (_: unknown, number: number) => ({
      topic,
      number,
      claimants: new Set<Subscriber>(),
      owner: undefined,
    });
    partitionsOf.set(topic, Array.from({ length: count }, make));
  }
  for (const member of members)
    for (const [topic, numbers] of member.owned)
      for (const number of numbers) partitionsOf.get(topic)?.[number]?.claimants.add(member);
  const all = [...partitionsOf.values()].flat();
  for (const partition of all) partition.owner = latest([...partition.claimants]);
  return all;
}

/**
 * A member that missed a rebalance may still claim what another one got in it: the latest generation counts.
 * Two claims of the same generation contradict each other, and neither counts.
 */
function latest(claimants: readonly Subscriber[]): Subscriber | undefined {
  const last = Math.max(...claimants.map(({ generation }) => generation));
  const current = claimants.filter(({ generation }) => generation === last);
  return current.length === 1 ? current[0] : undefined;
}

/** Owners keep their partitions. Each free partition goes to the subscriber with the fewest. */
function distribute(partitions: Partition[], subscribers: Subscribers): void {
  const free: Partition[] = [];
  for (const partition of partitions.sort(byNumber)) {
    const owner = subscribers.get(partition.topic)?.find(({ member }) => member === partition.owner);
    (owner?.partitions ?? free).push(partition);
  }
  const countSubscribers = ({ topic }: Partition) => subscribers.get(topic)?.length ?? 0;
  // Topics with few subscribers first, as in the Java client: fewer partitions have to move on afterwards.
  free.sort((one, other) => countSubscribers(one) - countSubscribers(other) || byTopic(one, other));
  for (const partition of free) smallest(subscribers.get(partition.topic) ?? [])?.partitions.push(partition);
}

/**
 * Moves partitions until the shares are as even as the subscriptions allow: until no member can hand one
 * over, directly or through others, to a member that has at least two fewer.
 */
function balance(shares: readonly Share[], subscribers: Subscribers, mayMove: MayMove): void {
  const unsettled = new Set(shares);
  while (unsettled.size > 0) {
    const reached = new Map<Share, Handover | undefined>([[largest(unsettled), undefined]]);
    let handover = findHandover(reached, subscribers, mayMove);
    // The largest share and all that it reaches differ by one partition at most. No later move touches them.
    if (handover === undefined) for (const share of reached.keys()) unsettled.delete(share);
    for (; handover !== undefined; handover = handover.before) {
      const { partition, from, to } = handover;
      from.partitions.splice(from.partitions.indexOf(partition), 1);
      to.partitions.push(partition);
    }
  }
}

/**
 * Looks for a member that has at least two partitions fewer than the one in `reached`: first among those that
 * can take a partition from that one, then among those that can take one from them, and so on.
 */
function findHandover(
  reached: Map<Share, Handover | undefined>,
  subscribers: Subscribers,
  mayMove: MayMove,
): Handover | undefined {
  const [giver] = reached.keys();
  const topics = new Set<string>();
  // The loop also visits the members that it adds.
  for (const [from, before] of reached) {
    for (const partition of [...from.partitions].reverse()) {
      if (topics.has(partition.topic) || !mayMove(partition, from)) continue;
      topics.add(partition.topic);
      const takers = (subscribers.get(partition.topic) ?? []).filter((share) => !reached.has(share));
      for (const to of takers) reached.set(to, { partition, from, to, before });
      const taker = smallest(takers);
      if (taker !== undefined && taker.partitions.length < giver.partitions.length - 1)
        return reached.get(taker);
    }
  }
  return undefined;
}

/** The first of the smallest ones. */
function smallest(shares: readonly Share[]): Share | undefined {
  let found: Share | undefined;
  for (const share of shares)
    if (found === undefined || share.partitions.length < found.partitions.length) found = share;
  return found;
}

/** The last of the largest ones. */
function largest(shares: Iterable<Share>): Share {
  return [...shares].reduce((found, share) =>
    share.partitions.length < found.partitions.length ? found : share,
  );
}

function byTopic(one: Partition, other: Partition): number {
  return one.topic === other.topic ? one.number - other.number : one.topic < other.topic ? -1 : 1;
}

function byNumber(one: Partition, other: Partition): number {
  return one.number - other.number || byTopic(one, other);
}
