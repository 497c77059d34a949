import { encodeMetaProperties, META_PROPERTIES_FILE, readWhole } from '../../log/files/checkpoint-files.ts';
import { brokerName, nameOf, partitionDirectory, startPath } from '../../log/files/file-names.ts';
import {
  encodeLogsCheckpoint,
  LOGS_CHECKPOINT_FILE,
  type LogCheckpoint,
} from '../../log/files/logs-checkpoint.ts';
import { MemoryDisk } from '../../log/files/memory-disk.ts';
import { QUORUM_DIRECTORY } from '../../log/quorum-store.ts';
import type { BackupPoint, PartitionAtBackupPoint } from '../../shared/backup-point.ts';
import { createVoterFiles, openVoterFiles } from '../voter-files.ts';
import type { BackupSegment } from './backup-files.ts';

export interface CopiedLog {
  readonly original: PartitionAtBackupPoint;
  readonly segments: readonly BackupSegment[];
}

export function directoryOf(log: PartitionAtBackupPoint, broker: number): string {
  return `${brokerName(broker)}/${partitionDirectory(log, log.topicId)}`;
}

/**
 * Yields the path and content of the brokers' and voters' files that a backup needs besides its segments. Indexes and
 * producer state are left out, because the first start rebuilds them while it checks the segments.
 */
export async function* clusterFiles(
  clusterId: string,
  { brokers, voters, metadata }: BackupPoint,
  logs: readonly CopiedLog[],
): AsyncGenerator<readonly [path: string, bytes: Uint8Array]> {
  for (const { id, directoryId } of brokers) {
    const led = logs.filter(({ original }) => original.leader === id);
    const directory = brokerName(id);
    yield [
      `${directory}/${META_PROPERTIES_FILE}`,
      encodeMetaProperties({ clusterId, nodeId: id, directoryId }),
    ];
    const checkpoints = new Map(led.map((log) => [nameOf(directoryOf(log.original, id)), checkpointOf(log)]));
    yield [`${directory}/${LOGS_CHECKPOINT_FILE}`, encodeLogsCheckpoint({ directoryId, logs: checkpoints })];
    for (const { original } of led)
      yield [startPath(directoryOf(original, id), original.logStart), new Uint8Array(0)];
  }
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

/**
 * Returns a checkpoint at the end of a copied log. Recovery then treats any invalid batch in the backup as corruption,
 * rather than as an interrupted write that it may truncate.
 */
function checkpointOf({ original, segments }: CopiedLog): LogCheckpoint {
  const { nextOffset: end = original.logStart, epoch = -1 } = segments.at(-1)?.last ?? {};
  return { start: original.logStart, end, epoch, recoveryPoint: end, cleanedTo: 0 };
}
