import {
  encodeMetaProperties,
  encodeOffsets,
  encodePartitionMetadata,
  HIGH_WATERMARKS_FILE,
  LOG_STARTS_FILE,
  META_PROPERTIES_FILE,
  PARTITION_METADATA_FILE,
  RECOVERY_POINTS_FILE,
  readWhole,
} from '../../log/files/checkpoint-files.ts';
import { partitionDirectory } from '../../log/files/file-names.ts';
import { MemoryDisk } from '../../log/files/memory-disk.ts';
import { QUORUM_DIRECTORY } from '../../log/quorum-store.ts';
import type { ClusterCut, PartitionCut } from '../../shared/backup-cut.ts';
import { brokerName } from '../directory-layout.ts';
import { createVoterFiles, openVoterFiles } from '../voter-files.ts';
import type { BackupSegment } from './backup-files.ts';

export interface CopiedLog {
  readonly cut: PartitionCut;
  readonly segments: readonly BackupSegment[];
}

export function directoryOf({ topic, partition }: PartitionCut, broker: number): string {
  return `${brokerName(broker)}/${partitionDirectory(topic, partition)}`;
}

/**
 * Yields the paths and contents of the files that make segments a data directory. Indexes and the state of producers
 * are left out: the first start builds them while it checks the segments.
 */
export async function* clusterFiles(
  clusterId: string,
  { brokers, voters, metadata }: ClusterCut,
  logs: readonly CopiedLog[],
): AsyncGenerator<readonly [path: string, bytes: Uint8Array]> {
  for (const { id, directoryId } of brokers) {
    const led = logs.filter(({ cut }) => cut.leader === id);
    const table = (offsetOf: (log: CopiedLog) => number): Uint8Array =>
      encodeOffsets(led.map((log) => ({ ...log.cut, offset: offsetOf(log) })));
    const ends = table(({ cut, segments }) => segments.at(-1)?.last.nextOffset ?? cut.logStart);
    const directory = brokerName(id);
    yield [
      `${directory}/${META_PROPERTIES_FILE}`,
      encodeMetaProperties({ clusterId, nodeId: id, directoryId }),
    ];
    yield [`${directory}/${LOG_STARTS_FILE}`, table(({ cut }) => cut.logStart)];
    // Recovery takes a fault below these two for corruption, and not for a torn write that it may cut off.
    yield [`${directory}/${HIGH_WATERMARKS_FILE}`, ends];
    yield [`${directory}/${RECOVERY_POINTS_FILE}`, ends];
  }
  // Without a file, the directory of an empty log would be missing, as if its records were lost.
  for (const { cut } of logs.filter(({ segments }) => segments.length === 0))
    yield [
      `${directoryOf(cut, cut.leader)}/${PARTITION_METADATA_FILE}`,
      encodePartitionMetadata(cut.topicId),
    ];
  for (const { id: broker, directoryId } of voters) {
    const disk = new MemoryDisk();
    await createVoterFiles(disk, directoryId, false);
    const { store } = await openVoterFiles(disk, { clusterId, broker, isDurable: false });
    await store.persist({
      hardState: { term: metadata.term, vote: undefined },
      snapshot: { ...metadata, configuration: { voters } },
      restartAt: metadata.index + 1,
      truncateFrom: undefined,
      entries: [],
      firstIndex: undefined,
    });
    store.release();
    for (const name of disk.list(QUORUM_DIRECTORY)) {
      const path = `${QUORUM_DIRECTORY}/${name}`;
      yield [`${brokerName(broker)}/${path}`, readWhole(disk, path) as Buffer];
    }
  }
}
