// The whole state of a node. The other files change it, but only roles.ts changes `role`, `term` and `vote`.
import { assert } from './assert.ts';
import { ConfigurationHistory, emptyConfiguration, isVoter } from './configuration.ts';
import type { RaftOptions } from './options.ts';
import type { Progress } from './progress.ts';
import { RaftLog } from './raft-log.ts';
import type { Configuration, Entry, HardState, Member, Role, Snapshot } from './types.ts';

/** A change of voters that this leader is carrying out, one at a time. */
export type VoterChange =
  | {
      /** The new voter catches up. It has no vote, and is not in any configuration yet. */
      readonly phase: 'catching-up';
      readonly id: number;
      readonly voter: Member;
      readonly deadlineMs: number;
      /** A round ends when the voter has what the log had when it began. A short round means it keeps up. */
      readonly roundTarget: number;
      readonly roundBeganMs: number;
    }
  | {
      readonly phase: 'committing';
      readonly id: number;
      readonly index: number;
      /** A removed voter. The leader still sends it the committed change. */
      readonly leaving: Member | undefined;
    };

interface PendingRead {
  readonly id: number;
  /** The commit index at the request, or undefined until an entry of the leader's term is committed. */
  readonly index: number | undefined;
  /** The read is answered when a majority has confirmed this round of heartbeats. */
  readonly round: number;
}

/** What a node has only while it leads. */
export interface Leadership {
  /**
   * The first entry of the term. Until it is committed, the leader does not know which earlier entries are.
   */
  readonly termStart: number;
  /** All nodes that the leader sends to: the other voters, and one that is being added or removed. */
  readonly peers: Map<number, Progress>;
  heartbeatDueMs: number;
  /** The latest round of heartbeats. */
  round: number;
  /** The reads that wait, in the order of their rounds. */
  reads: PendingRead[];
  change: VoterChange | undefined;
  transfer:
    | { readonly id: number; readonly to: Member; readonly deadlineMs: number; isSent: boolean }
    | undefined;
  /** Total size of the entries above the commit index. */
  uncommittedBytes: number;
}

export interface RaftSetup {
  readonly self: Member;
  readonly options: RaftOptions;
  /** Evenly distributed over [0, 1). */
  readonly random: () => number;
  readonly nowMs: number;
  readonly hardState: HardState | undefined;
  readonly snapshot: Snapshot | undefined;
  readonly entries: readonly Entry[];
  readonly bootstrap: Configuration | undefined;
}

export class RaftState {
  readonly self: Member;
  readonly options: RaftOptions;
  readonly random: () => number;
  readonly log: RaftLog;
  readonly configurations: ConfigurationHistory;
  /** Changed only by roles.ts. */
  role: Role = 'observer';
  /** The latest term that the node knows. It never decreases. Changed only by roles.ts, like the vote. */
  term: number;
  vote: Member | undefined;
  /** The leader of this term, if known. */
  leader: Member | undefined;
  /** When the node last received something from the leader. */
  leaderHeardMs = Number.NEGATIVE_INFINITY;
  /** When a voter campaigns if it does not hear from a leader before. */
  electionDueMs = Number.POSITIVE_INFINITY;
  /** Everything up to here is committed, and was given to the host. Never decreases. */
  commit: number;
  /** The answers to the current campaign. */
  readonly votes = new Map<number, boolean>();
  /** Whether the previous leader asked for the current campaign. */
  isTransfer = false;
  /** Set exactly while the role is `leader`. */
  leadership: Leadership | undefined;
  /** Voters that the host has reported dead and that have sent nothing since. */
  readonly lostPeers = new Set<number>();
  /** The host is closing: the node accepts no requests and does not campaign. */
  isClosing = false;
  nowMs: number;

  constructor(setup: RaftSetup) {
    this.self = setup.self;
    this.options = setup.options;
    this.random = setup.random;
    this.nowMs = setup.nowMs;
    this.log = new RaftLog(setup.snapshot, setup.entries);
    const base = setup.snapshot?.configuration ?? setup.bootstrap ?? emptyConfiguration;
    this.configurations = new ConfigurationHistory(this.log.snapshotIndex, base);
    for (const entry of setup.entries) {
      if (entry.index > this.log.snapshotIndex) this.configurations.append(entry);
    }
    this.term = setup.hardState?.term ?? 0;
    this.vote = setup.hardState?.vote;
    this.commit = this.log.snapshotIndex;
    assert(this.log.lastTerm <= this.term, 'the log has an entry of a later term than the hard state');
  }

  get configuration(): Configuration {
    return this.configurations.latest;
  }

  get isVoter(): boolean {
    return isVoter(this.configuration, this.self);
  }

  /**
   * Whether this node may lead. A removed voter still may until its removal is committed, because it may be
   * the only one that has this entry. It does not count its own vote then.
   */
  get isElectable(): boolean {
    return this.isVoter || this.configurations.isVoterSince(this.commit, this.self);
  }

  /** Whether the node has heard from a leader within the election timeout, so that no election is needed. */
  get hasLiveLeader(): boolean {
    if (this.leader === undefined) return false;
    return this.role === 'leader' || this.nowMs - this.leaderHeardMs < this.options.electionTimeoutMs;
  }

  /** One value for each voter: `own` for this node, and `of` its progress for the others. */
  valuesOfVoters(own: number, of: (peer: Progress) => number): number[] {
    const counted = this.configuration.voters;
    return counted.map(({ id }) => {
      if (id === this.self.id) return own;
      const peer = this.leadership?.peers.get(id);
      assert(peer !== undefined, `the leader does not replicate to voter ${id}`);
      return of(peer);
    });
  }
}

/** Checks what must hold between two steps. It is cheap, so it runs after each. */
export function assertSound(state: RaftState): void {
  const { log, commit, role, leadership } = state;
  assert(log.snapshotIndex <= commit && commit <= log.lastIndex, 'the commit index is outside the log');
  assert(log.lastTerm <= state.term, 'the log has an entry of a later term');
  assert((role === 'leader') === (leadership !== undefined), 'role and leadership disagree');
  assert(role !== 'leader' || state.leader === state.self, 'the leader takes another node for the leader');
  assert(role !== 'leader' || log.lastTerm === state.term, 'the leader has no entry of its term');
  assert(role !== 'candidate' || state.vote === state.self, 'the candidate voted for another node');
  assert(
    role === 'leader' || (role === 'observer') !== state.isElectable,
    `the configuration does not allow the role ${role}`,
  );
  if (leadership !== undefined) {
    assert(leadership.termStart <= log.lastIndex, 'the leader has no entry of its term');
    assert(
      leadership.transfer === undefined || leadership.change?.phase !== 'catching-up',
      'a transfer and a change of voters overlap',
    );
    for (const peer of leadership.peers.values()) {
      assert(peer.match < peer.next && peer.match <= log.lastIndex, 'a peer has more than the leader');
      assert(peer.next <= log.lastIndex + 1, 'a peer was sent an entry that does not exist');
    }
  }
}
