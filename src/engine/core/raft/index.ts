// The public part of the Raft core. Start with RaftOutput in events.ts.
export { RaftInvariantError } from './assert.ts';
export {
  clearOutput,
  hasToPersist,
  newOutput,
  type Persist,
  type RaftError,
  type RaftEvent,
  type RaftOutput,
} from './events.ts';
export type { RaftMessage } from './messages.ts';
export { defaultRaftOptions, type RaftOptions } from './options.ts';
export { RaftNode } from './raft-node.ts';
export {
  type Configuration,
  type HardState,
  isEntryKind,
  isProposal,
  isSameMember,
  type Member,
  type ProposalKind,
  type RaftEntry,
  type Snapshot,
} from './types.ts';
