// Small faults in the code of the product, which the simulator must find. planted-tree.ts plants them into a
// copy of the built files.

export interface PlantedFault {
  /** The fault in one sentence. */
  readonly name: string;
  /** The path below src, without its extension. */
  readonly module: string;
  /** Must occur exactly once in the compiled module. */
  readonly find: string;
  readonly replace: string;
  /** A seed that finds it soon. Not always the first one. */
  readonly seed?: number;
}

export const plantedFaults: readonly PlantedFault[] = [
  {
    name: 'a voter votes twice in a term',
    seed: 3,
    module: 'engine/core/raft/election',
    find: 'isCurrent && isVoteFree && isUpToDate && !hasOtherLeader',
    replace: 'isCurrent && isUpToDate && !hasOtherLeader',
  },
  {
    name: 'a vote is not persisted',
    seed: 1,
    module: 'engine/core/raft/roles',
    find: 'state.vote = candidate;\n    saveHardState(state, out);',
    replace: 'state.vote = candidate;',
  },
  {
    name: 'a new term is not persisted',
    seed: 1,
    module: 'engine/core/raft/roles',
    find: 'state.vote = undefined;\n    saveHardState(state, out);',
    replace: 'state.vote = undefined;',
  },
  {
    name: 'a candidate gets votes although its log is too short',
    seed: 2,
    module: 'engine/core/raft/raft-log',
    find: 'lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex)',
    replace: 'true',
  },
  {
    name: 'a candidate skips the pre-vote',
    seed: 1,
    module: 'engine/core/raft/election',
    find: 'export function campaign(state, out) {',
    replace:
      'export function campaign(state, out) {\n    if (state.configuration.voters.length > 1) return startElection(state, false, out);',
  },
  {
    name: 'a leader commits an entry of an earlier term directly',
    seed: 2,
    module: 'engine/core/raft/replication',
    find: 'if (state.log.termAt(index) !== state.term)',
    replace: 'if (state.log.termAt(index) === undefined)',
  },
  {
    name: 'an append is accepted although the entry before it differs',
    seed: 4,
    module: 'engine/core/raft/follower',
    find: 'isBelowCommit || log.termAt(message.prevIndex) === message.prevTerm',
    replace: 'isBelowCommit || log.termAt(message.prevIndex) !== undefined',
  },
  {
    name: 'an append of an earlier term is accepted',
    seed: 2,
    module: 'engine/core/raft/raft-node',
    find: 'if (message.term < state.term) {',
    replace: "if (message.term < state.term && message.kind !== 'append') {",
  },
  {
    name: 'a log is truncated without a conflict',
    seed: 2,
    module: 'engine/core/raft/storage',
    find: 'entry.index <= log.lastIndex && log.termAt(entry.index) !== entry.term',
    replace: 'entry.index <= log.lastIndex',
  },
  {
    name: 'a majority is one too few',
    seed: 1,
    module: 'engine/core/raft/configuration',
    find: 'Math.floor(count / 2) + 1',
    replace: 'Math.ceil(count / 2)',
  },
  {
    name: 'a heartbeat has a commit index beyond what the follower has confirmed',
    seed: 1,
    module: 'engine/core/raft/replication',
    find: 'commit: Math.min(commit, match)',
    replace: 'commit',
  },
  {
    name: 'a broker without a vote counts for a commit',
    seed: 6,
    module: 'engine/core/raft/replication',
    find: 'reachedByMajority(state.valuesOfVoters(state.log.lastIndex, ({ match }) => match))',
    replace:
      'reachedByMajority([state.log.lastIndex, ...[...(state.leadership?.peers.values() ?? [])].map(({ match }) => match)])',
  },
  {
    name: 'the configuration of a snapshot is ignored',
    seed: 7,
    module: 'engine/core/raft/storage',
    find: 'configurations.restart(snapshot.index, snapshot.configuration);',
    replace: 'configurations.restart(snapshot.index, configurations.latest);',
  },
  {
    name: 'the voters change again before the last change is committed',
    seed: 1,
    module: 'engine/core/raft/membership',
    find: 'commit < leadership.termStart || configurations.latestIndex > commit',
    replace: 'false',
  },
  {
    name: 'a read is served without a confirmation from the other voters',
    seed: 31,
    module: 'engine/core/raft/replication',
    find: 'index === undefined || round > confirmed',
    replace: 'index === undefined',
  },
  {
    name: 'a read does not wait for the first entry of the term',
    seed: 3,
    module: 'engine/core/raft/leader',
    find: 'commit >= leadership.termStart ? commit : undefined',
    replace: 'commit',
  },
  {
    name: 'messages are sent before the state is persisted',
    seed: 1,
    module: 'engine/coordinator/metadata/voter',
    find: 'await this.#setup.store.persist(out.persist);',
    replace:
      'for (const message of out.messages.splice(0)) this.#setup.send(message);\n            await this.#setup.store.persist(out.persist);',
  },
  {
    name: 'a proposal is acknowledged before it is committed',
    seed: 1,
    module: 'engine/coordinator/metadata/voter',
    find: 'this.#appended.set(result.index, { term: result.term, request });',
    replace: 'request.resolve({ index: result.index, term: result.term });',
  },
  {
    name: 'the log of a voter is not synced',
    seed: 1,
    module: 'engine/log/quorum-store',
    find: 'if (isDurable && !isUrgent)',
    replace: 'if (false)',
  },
  {
    name: 'a conflicting entry is not truncated from the files',
    seed: 3,
    module: 'engine/log/quorum-store',
    find: 'log.truncateTo(truncateFrom);',
    replace: 'log.truncateTo(truncateFrom + 1);',
  },
];

/** Faults that the simulation of queues must find. */
export const queueFaults: readonly PlantedFault[] = [
  {
    name: 'a worker hears of a job before that is committed',
    seed: 1,
    module: 'queue/broker/partition-queue',
    find: 'this.#log({ jobs: changes, holder }, jobs.length > 0 ? done : undefined);',
    replace: "{ this.#log({ jobs: changes, holder }); if (jobs.length > 0) done('NONE'); }",
  },
  {
    name: 'an outcome is acknowledged before it is committed',
    seed: 1,
    module: 'queue/broker/partition-queue',
    find: "this.#log({ jobs: changes, holder: extended, ids }, (error) => respond(error, error === 'NONE' ? errors : []));",
    replace: "{ this.#log({ jobs: changes, holder: extended, ids }); respond('NONE', errors); }",
  },
  {
    name: 'a new leader ends all leases',
    seed: 1,
    module: 'queue/broker/partition-queue',
    find: 'nowMs + leaseMs)',
    replace: 'nowMs)',
  },
  {
    name: 'a longer lease is not logged',
    seed: 1,
    module: 'queue/broker/partition-queue',
    find: "if (mustLog || change.state !== 'running')",
    replace: "if (change.state !== 'running')",
  },
  {
    name: 'copies are jobs even if no move says so',
    seed: 35,
    module: 'queue/broker/partition-queue',
    find: 'else if (!isJobCopies(attributes))',
    replace: 'else',
  },
  {
    name: 'old jobs are deleted before their copies are committed',
    seed: 209,
    module: 'queue/broker/partition-queue',
    find: 'if (hwm < knownAt)',
    replace: 'if (hwm < doneBefore)',
  },
  {
    name: 'each leader decides again which jobs are duplicates',
    seed: 17,
    module: 'queue/broker/partition-queue',
    find: 'checkedTo: this.#scanned',
    replace: 'checkedTo: -1',
  },
  {
    name: 'the attempt of a settlement is not compared',
    seed: 11,
    module: 'queue/core/job-queue',
    find: 'span.attempts !== attempts',
    replace: 'false',
  },
  {
    name: 'a moved job forgets its attempts',
    seed: 2,
    module: 'queue/broker/old-jobs',
    find: 'moves.push({ from: offset, state, attempts,',
    replace: 'moves.push({ from: offset, state, attempts: 0,',
  },
  {
    name: 'a moved job gets a new id',
    seed: 2,
    module: 'queue/broker/old-jobs',
    find: 'const id = offset + idShift;',
    replace: 'const id = copy;',
  },
  {
    name: 'a delay counts from the time when the job is found',
    seed: 1,
    module: 'queue/broker/job-batches',
    find: 'sentMs + delayMs',
    replace: 'delayMs',
  },
];
