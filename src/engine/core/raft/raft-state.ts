// The whole state of a node. The other files change it, but only roles.ts changes `role`, `term` and `vote`.
import { assert } from './assert.ts';
import { ConfigurationHistory, emptyConfiguration, isVoter } from './configuration.ts';
import { checkedOptions, type RaftOptions } from './options.ts';
import type { Progress } from './progress.ts';
import { RaftLog } from './raft-log.ts';
import type { Configuration, HardState, Member, RaftEntry, RaftRole, Snapshot } from './types.ts';

/** The membership change in progress. There is at most one. */
export type VoterChange =
  | {
      /** The new voter catches up. It has no vote, and is not in any configuration yet. */
      readonly phase: 'catching-up';
      readonly id: number;
      readonly voter: Member;
      readonly deadlineMs: number;
      /**
       * The new voter catches up in rounds. A round ends when the voter has the entry `roundTarget`, which was the
       * leader's last entry when the round began. The voter is added once a round takes less than an election timeout.
       */
      readonly roundTarget: number;
      readonly roundStartMs: number;
    }
  | {
      readonly phase: 'committing';
      readonly id: number;
      readonly index: number;
      /** The voter being removed, if any. The leader keeps sending to it, so that it learns of its removal. */
      readonly leaving: Member | undefined;
    };

/** State that exists only on the leader. */
export interface Leadership {
  /**
   * The index of this leader's first entry in its term. Until that entry is committed, the leader cannot tell which
   * entries of earlier terms are committed.
   */
  readonly termStart: number;
  /** All nodes that the leader sends to: the other voters, and one that is being added or removed. */
  readonly peers: Map<number, Progress>;
  heartbeatDueMs: number;
  change: VoterChange | undefined;
  transfer:
    | { readonly id: number; readonly to: Member; readonly deadlineMs: number; isSent: boolean }
    | undefined;
  /** Total size of the entries above the commit index. */
  uncommittedBytes: number;
}

export interface RaftSetup {
  readonly self: Member;
  readonly options?: Partial<RaftOptions>;
  /** Returns a random number in [0, 1). With the same random numbers and events, a node always behaves the same. */
  readonly random: () => number;
  readonly nowMs: number;
  /** The persisted state. Omit it for a new node. */
  readonly hardState?: HardState | undefined;
  readonly snapshot?: Snapshot | undefined;
  readonly entries?: readonly RaftEntry[];
  /**
   * The initial voters, which apply until a snapshot or an entry contains a configuration. Pass it only for
   * directories that were created with the cluster. A replacement directory must be added as a new voter
   * instead.
   */
  readonly bootstrap?: Configuration | undefined;
}

export class RaftState {
  readonly self: Member;
  readonly options: RaftOptions;
  /** The configured election timeout, or a longer one while this node's disk is slow. */
  electionTimeoutMs: number;
  readonly random: () => number;
  readonly log: RaftLog;
  readonly configurations: ConfigurationHistory;
  role: RaftRole = 'observer';
  /** Never decreases. */
  term: number;
  vote: Member | undefined;
  /** The leader of this term, if known. */
  leader: Member | undefined;
  /** When the node last received something from the leader. */
  leaderHeardMs = Number.NEGATIVE_INFINITY;
  /** When the election timeout expires. */
  electionDueMs = Number.POSITIVE_INFINITY;
  /** Everything up to here is committed and has been passed to the driver. Never decreases. */
  commit: number;
  /** The votes received in the current campaign. */
  readonly votes = new Map<number, boolean>();
  /** Whether the current campaign is for a leadership transfer. */
  isTransfer = false;
  /** Set exactly while the role is `leader`. */
  leadership: Leadership | undefined;
  /** Voters that the driver has reported dead and that have sent nothing since. */
  readonly lostPeers = new Set<number>();
  /** The driver is closing: the node accepts no requests and does not campaign. */
  isClosing = false;
  nowMs: number;

  constructor(setup: RaftSetup) {
    const { entries = [] } = setup;
    this.self = setup.self;
    this.options = checkedOptions(setup.options);
    this.electionTimeoutMs = this.options.electionTimeoutMs;
    this.random = setup.random;
    this.nowMs = setup.nowMs;
    this.log = new RaftLog(setup.snapshot, entries);
    const base = setup.snapshot?.configuration ?? setup.bootstrap ?? emptyConfiguration;
    this.configurations = new ConfigurationHistory(this.log.snapshotIndex, base);
    for (const entry of entries) {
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
   * Whether this node may become the leader. A voter that is being removed stays electable until its removal is
   * committed, because it may be the only node that has the entry with that removal. Its own vote does not count in
   * such an election.
   */
  get isElectable(): boolean {
    return this.isVoter || this.configurations.isVoterSince(this.commit, this.self);
  }

  /** Whether the node has heard from a leader within the election timeout, so that no election is needed. */
  get hasLiveLeader(): boolean {
    if (this.leader === undefined) return false;
    return this.role === 'leader' || this.nowMs - this.leaderHeardMs < this.electionTimeoutMs;
  }

  requireLeadership(): Leadership {
    assert(this.leadership !== undefined, `a ${this.role} acts as the leader`);
    return this.leadership;
  }

  /** Returns one value per voter: `own` for this node, and `of(progress)` for the others. */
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

/** Throws if the node's state is inconsistent. This check runs after every step, so it must stay cheap. */
export function assertInvariants(state: RaftState): void {
  const { log, commit, role, leadership } = state;
  assert(log.snapshotIndex <= commit && commit <= log.lastIndex, 'the commit index is outside the log');
  assert(log.lastTerm <= state.term, 'the log has an entry of a later term');
  assert((role === 'leader') === (leadership !== undefined), 'role and leadership disagree');
  assert(role !== 'leader' || state.leader === state.self, 'the leader follows another node');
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
