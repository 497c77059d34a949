/**
 * Signals a bug in Raft, or a node whose files were replaced by an older copy. The error stops the node, which is safer
 * than continuing with a broken state.
 */
export class RaftInvariantError extends Error {
  override readonly name = 'RaftInvariantError';
}

/** Throws if an invariant is violated, also in production. `problem` describes the violation. */
export function assert(condition: boolean, problem: string): asserts condition {
  if (!condition) throw new RaftInvariantError(`A Raft invariant is violated: ${problem}`);
}
