import { encodeRecords, type MetadataRecord } from '../../../src/engine/core/metadata/records.ts';
import { encodeConfiguration } from '../../../src/engine/core/raft/configuration.ts';
import type { Persist, RaftEntry } from '../../../src/engine/core/raft/index.ts';
import type { QuorumStore } from '../../../src/engine/log/quorum-store.ts';

/** A step with these fields, and defaults for the rest. */
export function persistOf(given: Partial<Persist>): Persist {
  return {
    hardState: undefined,
    snapshot: undefined,
    restartAt: undefined,
    truncateFrom: undefined,
    entries: [],
    firstIndex: undefined,
    ...given,
  };
}

export function dataEntry(index: number, term: number, records: readonly MetadataRecord[]): RaftEntry {
  return { index, term, kind: 'data', data: encodeRecords(records) };
}

/**
 * The entries of one term, as a leader appends them: first the start of the term, then one entry for each
 * list of records.
 */
export async function writeEntries(
  store: QuorumStore,
  term: number,
  firstIndex: number,
  ...data: (readonly MetadataRecord[])[]
): Promise<void> {
  const noop: RaftEntry = { index: firstIndex, term, kind: 'noop', data: new Uint8Array(0) };
  const entries = [noop, ...data.map((records, n) => dataEntry(firstIndex + 1 + n, term, records))];
  await store.persist(persistOf({ hardState: { term, vote: undefined }, entries }));
}

export function configEntry(index: number, term: number, voters: readonly number[]): RaftEntry {
  const members = voters.map((id) => ({ id, directoryId: 'A'.repeat(22) }));
  return { index, term, kind: 'config', data: encodeConfiguration({ voters: members }) };
}

/** The records of a cluster with one broker, and a topic of one partition. */
export function clusterRecords(clusterId: string): MetadataRecord[] {
  return [
    { type: 'cluster', clusterId, version: 1 },
    { type: 'broker', id: 1, epoch: 0, directoryId: 'A'.repeat(22), rack: null, state: 'active' },
  ];
}

export function topicRecords(
  n: number,
  config: Record<string, string> = {},
  name = `t${n}`,
): MetadataRecord[] {
  const topicId = String(n).padStart(22, 'A');
  return [
    { type: 'topic', name, topicId, config },
    {
      type: 'partition',
      id: n,
      topicId,
      partition: 0,
      replicas: [1],
      isr: [1],
      leader: 1,
      leaderEpoch: 0,
      partitionEpoch: 0,
    },
  ];
}
