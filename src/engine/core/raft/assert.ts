/** A fault in the program. It ends the node, which is safer than continuing with a broken state. */
export class RaftInvariantError extends Error {
  override readonly name = 'RaftInvariantError';
}

/** Always on. `problem` says what is wrong if the condition does not hold. */
export function assert(condition: boolean, problem: string): asserts condition {
  if (!condition) throw new RaftInvariantError(`A Raft invariant is violated: ${problem}`);
}
