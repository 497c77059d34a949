import { isSameMember, type Member } from '../raft/index.ts';

/** Five voters tolerate two simultaneous failures. More failures are rare, and more voters slow down every change. */
const MAX_VOTERS = 5;

export interface VoterCandidate extends Member {
  /** Whether the voter is running and reachable. Otherwise it cannot catch up, so it is not added. */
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
 * Returns the next voter to add or remove, or undefined if no change is needed or possible. Voters whose broker is
 * being removed, or whose directory was lost, are replaced first.
 *
 * A voter leaves only if a majority of the remaining voters is up. Otherwise its removal could not be committed, and
 * neither could any later change of the metadata.
 */
export function nextQuorumChange(
  voters: readonly VoterCandidate[],
  brokers: readonly VoterCandidate[],
  wanted?: number,
): QuorumChange | undefined {
  const target = votersFor(brokers.length, wanted);
  const mayLeave = (voter: Member): boolean => {
    const remaining = voters.filter((other) => other !== voter);
    return remaining.filter(({ isUp }) => isUp).length > remaining.length / 2;
  };
  const obsolete = voters.filter((voter) => !brokers.some((broker) => isSameMember(broker, voter)));
  const replaced = obsolete.find(mayLeave);
  if (replaced !== undefined) return { remove: memberOf(replaced) };
  const next = brokers.find(({ id, isUp }) => isUp && !voters.some((voter) => voter.id === id));
  if (next !== undefined && (voters.length < target || obsolete.length > 0)) return { add: memberOf(next) };
  if (voters.length <= target) return undefined;
  const leaving = voters.findLast(({ isUp }) => !isUp) ?? voters[voters.length - 1];
  return mayLeave(leaving) ? { remove: memberOf(leaving) } : undefined;
}

function memberOf({ id, directoryId }: Member): Member {
  return { id, directoryId };
}
