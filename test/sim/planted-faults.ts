// Small faults in the code of the product, which the simulator must find. planted-tree.ts plants them into a
// copy of the built files.

export interface PlantedFault {
  /** The fault in one sentence. */
  readonly name: string;
  /** The path below src. Only a CommonJS file has its extension. */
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
    seed: 4,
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
    seed: 2,
    module: 'engine/core/raft/follower',
    find: 'isBelowCommit || log.termAt(message.prevIndex) === message.prevTerm',
    replace: 'isBelowCommit || log.termAt(message.prevIndex) !== undefined',
  },
  {
    name: 'an append of an earlier term is accepted',
    seed: 18,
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
    seed: 2,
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
    seed: 18,
    module: 'engine/core/raft/replication',
    find: 'reachedByMajority(state.valuesOfVoters(state.log.lastIndex, ({ match }) => match))',
    replace:
      'reachedByMajority([state.log.lastIndex, ...[...(state.leadership?.peers.values() ?? [])].map(({ match }) => match)])',
  },
  {
    name: 'the configuration of a snapshot is ignored',
    seed: 8,
    module: 'engine/core/raft/storage',
    find: 'configurations.restart(snapshot.index, snapshot.configuration);',
    replace: 'configurations.restart(snapshot.index, configurations.latest);',
  },
  {
    name: 'the voters change again before the last change is committed',
    seed: 25,
    module: 'engine/core/raft/membership',
    find: 'commit < leadership.termStart || configurations.latestIndex > commit',
    replace: 'false',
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
    seed: 3,
    module: 'engine/log/quorum-store',
    find: 'if (isDurable && !isUrgent)',
    replace: 'if (false)',
  },
  {
    name: 'a conflicting entry is not truncated from the files',
    seed: 2,
    module: 'engine/log/quorum-store',
    find: 'this.#truncate(truncateFrom);',
    replace: 'this.#truncate(truncateFrom + 1);',
  },
];

/** Faults that the simulation of queues must find. */
export const queueFaults: readonly PlantedFault[] = [
  {
    name: 'a response leaves before its step is committed',
    seed: 1,
    module: 'queue/broker/partition-queue',
    find: 'this.#replica.whenCommitted((code) => {',
    replace: "((done) => done('NONE'))((code) => {",
  },
  {
    name: 'a repeated request is applied again',
    seed: 4,
    module: 'queue/broker/partition-queue',
    find: 'last?.[0] !== sequence',
    replace: 'true',
  },
  {
    name: 'entries are deleted before their copies are committed',
    seed: 2,
    module: 'queue/broker/queue-log',
    find: 'replica.whenCommitted(async (error) => {',
    replace: "((done) => done('NONE'))(async (error) => {",
  },
  {
    name: 'cleaning drops the parts of jobs',
    seed: 1,
    module: 'queue/broker/queue-log',
    find: 'job?.part(reader.job().part)',
    replace: 'undefined',
  },
  {
    name: 'a replay forgets the failed attempts',
    seed: 1,
    module: 'queue/broker/queue-log',
    find: 'history.failures = failures;',
    replace: '',
  },
  {
    name: 'cleaning does not wait for open transactions',
    seed: 5,
    module: 'queue/broker/inbox',
    find: 'return this.#starts.first ??',
    replace: 'return this.#pending.first?.offsets[0] ??',
  },
  {
    name: 'a new leader adds the jobs of producers again',
    seed: 7,
    module: 'queue/broker/inbox',
    find: 'next.visibleAt >= visibleAt',
    replace: 'true',
  },
  {
    name: 'a listener hears of what is not committed',
    seed: 1,
    module: 'queue/broker/watchers',
    find: 'const { hwm, reads } = this.#replica;',
    replace: 'const { log: { leo: hwm }, reads } = this.#replica;',
  },
  {
    name: 'a new leader ends all leases',
    seed: 1,
    module: 'queue/core/state-machine',
    find: 'this.workers.restore(value, this.#nowMs)',
    replace: 'this.workers.restore(value, -Infinity)',
  },
  {
    name: 'jobs that have died together twice start together again',
    seed: 10,
    module: 'queue/core/job-options',
    find: 'stalls < 2',
    replace: 'true',
  },
  {
    name: 'a stale worker stores its step',
    seed: 18,
    module: 'queue/core/workers',
    find: 'expired?.worker === identity.id &&\n                expired.number === number',
    replace: '(job.history?.entries || (expired?.worker === identity.id && expired.number === number))',
  },
  {
    name: 'a new leader forgets the starts within a rate limit',
    seed: 6,
    module: 'queue/core/state-machine',
    find: 'const start = startOfName(name, untilMs);',
    replace: 'const start = startOfName(name, 0);',
  },
  {
    name: 'a timeout frees the key of a handler that still runs',
    seed: 2,
    module: 'queue/backends/tidemark/consumer',
    find: 'lease.isRunning && pending.onStored === undefined',
    replace: 'false',
  },
  {
    name: 'a worker starts jobs whose lease has expired on the way',
    seed: 72,
    module: 'queue/backends/tidemark/consumer',
    find: 'this.#renewedAtMs >= leaseMs',
    replace: 'this.#renewedAtMs >= Infinity',
  },
  {
    name: 'a worker frees the slot of a handler that has timed out',
    seed: 2,
    module: 'queue/client/worker',
    find: 'call.deadlineMs = Number.POSITIVE_INFINITY;',
    replace: 'this.#end(call);',
  },
  {
    name: 'a handler that throws because its worker closes costs an attempt',
    seed: 161,
    module: 'queue/client/worker',
    find: 'if (run.abortReason !== undefined || error === NOT_STARTED) {',
    replace: 'if (false) {',
  },
];
