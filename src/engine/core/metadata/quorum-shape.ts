import { isSameMember, type Member } from '../raft/index.ts';

/** More voters make every change slower, and two failures at the same time are rare enough. */
const VOTERS_MAX = 5;

/** A broker as a possible voter. */
export interface VoterCandidate extends Member {
  /** A broker that does not run cannot catch up, and is not added. */
  readonly isUp: boolean;
}

export type QuorumChange = { readonly add: Member } | { readonly remove: Member };

/**
 * The number of voters for this many brokers. It is odd, because one more would not survive more failures.
 */
export function votersFor(brokers: number, wanted = VOTERS_MAX): number {
  const most = Math.min(brokers, wanted, VOTERS_MAX);
  return most % 2 === 1 ? most : Math.max(1, most - 1);
}

/**
 * The next change towards the right set of voters, or undefined if it is reached. Voters that will not come
 * back are replaced first: those of removed brokers and of lost directories.
 */
export function nextQuorumChange(
  voters: readonly Member[],
  brokers: readonly VoterCandidate[],
  wanted?: number,
): QuorumChange | undefined {
  const target = votersFor(brokers.length, wanted);
  const lost = voters.find((voter) => !brokers.some((broker) => isSameMember(broker, voter)));
  const others = brokers.filter((broker) => !voters.some((voter) => isSameMember(voter, broker)));
  // The last voter can only leave after another one has joined.
  if (lost !== undefined && voters.length > 1) return { remove: lost };
  const next = others.find(({ isUp }) => isUp);
  if (next !== undefined && (voters.length < target || lost !== undefined))
    return { add: { id: next.id, directoryId: next.directoryId } };
  if (voters.length <= target) return undefined;
  const isUp = (voter: Member): boolean =>
    brokers.some((broker) => isSameMember(broker, voter) && broker.isUp);
  const leaving = voters.findLast((voter) => !isUp(voter)) ?? voters.at(-1);
  return leaving === undefined ? undefined : { remove: leaving };
}
