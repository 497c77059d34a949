import { isSameMember, type Member } from '../raft/index.ts';

/** Five voters tolerate two simultaneous failures. More failures are rare, and more voters slow down every change. */
const MAX_VOTERS = 5;

export interface VoterCandidate extends Member {
  /** Whether the broker is running. A broker that is down cannot catch up, so it is not added as a voter. */
  readonly isUp: boolean;
}

export type QuorumChange = { readonly add: Member } | { readonly remove: Member };

/**
 * Returns the number of voters for a cluster. It is odd, because one more voter would not tolerate more
 * failures.
 */
export function votersFor(brokers: number, wanted = MAX_VOTERS): number {
  const max = Math.min(brokers, wanted, MAX_VOTERS);
  return max % 2 === 1 ? max : Math.max(1, max - 1);
}

/**
 * Returns the next voter to add or remove, or undefined if no change is needed or possible. Voters whose broker was
 * removed, or whose directory was lost, are replaced first.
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
