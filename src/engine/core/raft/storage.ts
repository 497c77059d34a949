// Every change to a node's log and commit index, with the effects that the driver has to carry out.
import { assert } from './assert.ts';
import type { RaftOutput } from './events.ts';
import type { RaftState } from './raft-state.ts';
import type { RaftEntry, RaftEntryKind, Snapshot } from './types.ts';

/** Appends an entry to the leader's log. Its replication starts at the end of the step. */
export function appendAsLeader(
  state: RaftState,
  kind: RaftEntryKind,
  data: Uint8Array,
  out: RaftOutput,
): RaftEntry {
  const leadership = state.requireLeadership();
  const entry: RaftEntry = { index: state.log.lastIndex + 1, term: state.term, kind, data };
  append(state, entry, out);
  leadership.uncommittedBytes += data.length;
  return entry;
}

function append({ log, configurations }: RaftState, entry: RaftEntry, out: RaftOutput): void {
  log.append(entry);
  configurations.append(entry);
  out.persist.entries.push(entry);
}

/**
 * Appends entries from the leader. The caller has checked that the logs match up to the preceding entry. If an existing
 * entry has the same index as a new entry but a different term, the log is truncated there.
 */
export function appendAsFollower(state: RaftState, entries: readonly RaftEntry[], out: RaftOutput): void {
  const { log } = state;
  for (const entry of entries) {
    const isConflict = entry.index <= log.lastIndex && log.termAt(entry.index) !== entry.term;
    if (isConflict) truncateFrom(state, entry.index, out);
    if (entry.index > log.lastIndex) append(state, entry, out);
  }
}

function truncateFrom(state: RaftState, index: number, out: RaftOutput): void {
  assert(index > state.commit, `entry ${index} is committed and would be removed`);
  state.log.truncateFrom(index);
  if (state.configurations.latestIndex >= index) state.configurations.truncateFrom(index);
  // Entries in this output are not written yet, so they can simply be removed from it.
  const { persist } = out;
  const pendingFrom = persist.entries[0]?.index ?? Number.POSITIVE_INFINITY;
  if (index > pendingFrom) {
    persist.entries.length = index - pendingFrom;
    return;
  }
  persist.entries.length = 0;
  if (index === persist.restartAt) return;
  persist.truncateFrom = Math.min(index, persist.truncateFrom ?? index);
}

export function commitTo(state: RaftState, index: number, out: RaftOutput): void {
  assert(index <= state.log.lastIndex, `entry ${index} is committed but not in the log`);
  for (let at = state.commit + 1; at <= index; at++) {
    const entry = state.log.entryAt(at);
    out.committed.push(entry);
    if (state.leadership !== undefined) state.leadership.uncommittedBytes -= entry.data.length;
  }
  state.commit = Math.max(state.commit, index);
}

/**
 * Replaces the log with the leader's snapshot. If the log already contains the snapshot's last entry, the log is kept
 * instead, and committed up to that entry.
 */
export function installSnapshot(state: RaftState, snapshot: Snapshot, out: RaftOutput): void {
  const { log, configurations } = state;
  if (snapshot.index <= state.commit) return;
  if (log.termAt(snapshot.index) === snapshot.term) {
    commitTo(state, snapshot.index, out);
    return;
  }
  log.restart(snapshot);
  configurations.restart(snapshot.index, snapshot.configuration);
  state.commit = snapshot.index;
  const { persist } = out;
  persist.snapshot = snapshot;
  persist.restartAt = snapshot.index + 1;
  persist.truncateFrom = undefined;
  persist.entries.length = 0;
  persist.firstIndex = undefined;
  // The snapshot includes the effect of these entries.
  out.committed.length = 0;
  out.snapshot = snapshot;
}

/** Stores the driver's snapshot, and drops old entries. */
export function compact(state: RaftState, index: number, data: Uint8Array, out: RaftOutput): void {
  const { log, configurations } = state;
  if (index <= log.snapshotIndex) return;
  assert(index <= state.commit, `the snapshot at ${index} contains uncommitted entries`);
  const pendingFrom = out.persist.entries[0]?.index ?? Number.POSITIVE_INFINITY;
  assert(index < pendingFrom, `the snapshot at ${index} contains entries that are not persisted`);
  const term = log.termAt(index);
  assert(term !== undefined, `the log no longer has entry ${index}, where the snapshot ends`);
  const snapshot: Snapshot = { index, term, configuration: configurations.at(index), data };
  const firstIndex = Math.max(log.firstIndex, index + 1 - state.options.tailEntries);
  log.compact(snapshot, firstIndex);
  configurations.compact(index);
  out.persist.snapshot = snapshot;
  out.persist.firstIndex = firstIndex;
}
