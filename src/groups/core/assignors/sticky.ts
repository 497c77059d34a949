// The sticky assignors. A partition stays with its current member, unless it has to move to balance the assignment.
import { type Assignor, addPartition, byMemberId, emptyDraft, type Subscriber } from './assignor.ts';

export const sticky = stickyAssignor('sticky', false);
export const cooperativeSticky = stickyAssignor('cooperative-sticky', true);

interface Partition {
  readonly topic: string;
  readonly number: number;
  /** The members that claim to own the partition. `owner` is the one with the valid claim. */
  readonly claimants: Set<Subscriber>;
  owner: Subscriber | undefined;
}

/** A member and its new partitions, starting with those that it keeps. */
interface Share {
  readonly member: Subscriber;
  readonly partitions: Partition[];
}

/** Maps a topic to the Share of each member that subscribes to it. */
type Subscribers = ReadonlyMap<string, readonly Share[]>;

type MayMove = (partition: Partition, from: Share) => boolean;

interface Move {
  readonly partition: Partition;
  readonly from: Share;
  readonly to: Share;
  /** The previous move in the chain, which gives `from` another partition in exchange. Undefined for the first move. */
  readonly before: Move | undefined;
}

function stickyAssignor(name: string, isCooperative: boolean): Assignor {
  return {
    name,
    isCooperative,
    assign(partitionCounts, members) {
      const draft = emptyDraft(members);
      for (const { member, partitions } of computeShares(partitionCounts, members))
        for (const partition of partitions.sort(byTopic))
          if (!isCooperative || !isHeldByAnother(partition, member))
            addPartition(draft, member.memberId, partition.topic, partition.number);
      return draft;
    },
  };
}

function isHeldByAnother({ claimants, owner }: Partition, member: Subscriber): boolean {
  return claimants.size > 0 && owner !== member;
}

function computeShares(
  partitionCounts: ReadonlyMap<string, number>,
  members: readonly Subscriber[],
): Share[] {
  const shares = [...members].sort(byMemberId).map((member): Share => ({ member, partitions: [] }));
  const subscribers = new Map(
    [...partitionCounts.keys()].map((topic) => [
      topic,
      shares.filter(({ member }) => member.topics.includes(topic)),
    ]),
  );
  distribute(findOwners(partitionCounts, members), subscribers);
  // First try to balance without taking any partition from its current owner. This also ensures that the second round
  // of a cooperative rebalance revokes nothing, so that no third round is needed.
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
 * Returns the claimant with the latest generation, or undefined if there is a tie. A partition can have several
 * claimants, because a member that missed a rebalance still claims its old partitions.
 */
function latest(claimants: readonly Subscriber[]): Subscriber | undefined {
  const last = Math.max(...claimants.map(({ generation }) => generation));
  const current = claimants.filter(({ generation }) => generation === last);
  return current.length === 1 ? current[0] : undefined;
}

/**
 * Makes the initial assignment. Owners keep the partitions of topics that they still subscribe to. Each remaining
 * partition goes to the subscriber with the fewest partitions.
 */
function distribute(partitions: Partition[], subscribers: Subscribers): void {
  const free: Partition[] = [];
  for (const partition of partitions.sort(byNumber)) {
    const owner = subscribers.get(partition.topic)?.find(({ member }) => member === partition.owner);
    (owner?.partitions ?? free).push(partition);
  }
  const countSubscribers = ({ topic }: Partition) => subscribers.get(topic)?.length ?? 0;
  // Topics with few subscribers go first, as in the Java client, so that fewer partitions move afterwards.
  free.sort((one, other) => countSubscribers(one) - countSubscribers(other) || byTopic(one, other));
  for (const partition of free) smallest(subscribers.get(partition.topic) ?? [])?.partitions.push(partition);
}

/**
 * Moves partitions until the shares are as even as the subscriptions allow. A member gives up a partition if another
 * member has at least two partitions fewer, and can gain a partition directly or through a chain of moves.
 */
function balance(shares: readonly Share[], subscribers: Subscribers, mayMove: MayMove): void {
  const unsettled = new Set(shares);
  while (unsettled.size > 0) {
    const reached = new Map<Share, Move | undefined>([[largest(unsettled), undefined]]);
    let move = findMove(reached, subscribers, mayMove);
    // If no move was found, the shares that the search visited differ by at most one partition, so they are final.
    if (move === undefined) for (const share of reached.keys()) unsettled.delete(share);
    for (; move !== undefined; move = move.before) {
      const { partition, from, to } = move;
      from.partitions.splice(from.partitions.indexOf(partition), 1);
      to.partitions.push(partition);
    }
  }
}

/**
 * Searches breadth-first for a chain of moves, and returns its last move. The chain starts at the only share in
 * `reached`, and ends at a share with at least two partitions fewer. Adds each visited share to `reached`.
 */
function findMove(
  reached: Map<Share, Move | undefined>,
  subscribers: Subscribers,
  mayMove: MayMove,
): Move | undefined {
  const [source] = reached.keys();
  const topics = new Set<string>();
  // The loop also visits the entries that it adds.
  for (const [from, before] of reached) {
    for (const partition of [...from.partitions].reverse()) {
      if (topics.has(partition.topic) || !mayMove(partition, from)) continue;
      topics.add(partition.topic);
      const candidates = (subscribers.get(partition.topic) ?? []).filter((share) => !reached.has(share));
      for (const to of candidates) reached.set(to, { partition, from, to, before });
      const target = smallest(candidates);
      if (target !== undefined && target.partitions.length < source.partitions.length - 1)
        return reached.get(target);
    }
  }
  return undefined;
}

/** Returns the share with the fewest partitions. In a tie, the first share wins. */
function smallest(shares: readonly Share[]): Share | undefined {
  let found: Share | undefined;
  for (const share of shares)
    if (found === undefined || share.partitions.length < found.partitions.length) found = share;
  return found;
}

/** Returns the share with the most partitions. In a tie, the last share wins. */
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
