import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { TidemarkError } from '../common/errors.ts';
import { apply } from '../core/metadata/apply.ts';
import { decodeRecords } from '../core/metadata/decode-records.ts';
import { emptyImage, type MetadataImage } from '../core/metadata/image.ts';
import type { MetadataRecord } from '../core/metadata/records.ts';
import { isProposal, type RaftEntry } from '../core/raft/index.ts';
import { brokerName } from '../log/files/file-names.ts';
import { MemoryDisk } from '../log/files/memory-disk.ts';
import { QUORUM_DIRECTORY, type QuorumState, QuorumStoreError } from '../log/quorum-store.ts';
import { FileDisk } from '../platform/file-disk.ts';
import { noCopyError, originOf, readClusterFile } from './cluster-file.ts';
import { brokersIn } from './directory-layout.ts';
import { openVoterFiles, type VoterFileSettings } from './voter-files.ts';

/** Reads are retried, because a running voter may change its files meanwhile. */
const MAX_ATTEMPTS = 5;

/** Called with the directory of a voter whose files could not be read, and the reason. */
export type UnreadableVoterListener = (directory: string, reason: string) => void;

/**
 * Reads the metadata of a cluster from its files, without changing them. Uses the voter with the most up-to-date log,
 * which contains everything that was committed, and perhaps entries that were not. The cluster may be running. Returns
 * undefined if no voter can be read. Throws a TidemarkError if cluster.json or the records are invalid.
 */
export async function readMetadata(
  dataDirectory: string,
  onUnreadable: UnreadableVoterListener,
): Promise<MetadataImage | undefined> {
  const cluster = readClusterFile(dataDirectory);
  if (cluster === undefined) throw noCopyError(dataDirectory);
  let best: { readonly state: QuorumState; readonly directory: string } | undefined;
  const brokers = brokersIn(dataDirectory).sort((one, other) => one - other);
  for (const broker of brokers) {
    const directory = join(dataDirectory, brokerName(broker), QUORUM_DIRECTORY);
    if (!statSync(directory, { throwIfNoEntry: false })?.isDirectory()) continue;
    const peers = brokers.flatMap((id) =>
      id === broker ? [] : new FileDisk(join(dataDirectory, brokerName(id))),
    );
    try {
      const state = await readVoterFiles(directory, {
        clusterId: originOf(cluster),
        broker,
        peers,
        isDurable: false,
      });
      if (best === undefined || reachesFurther(state, best.state)) best = { state, directory };
    } catch (error) {
      const reason = readFailureReason(error, directory);
      if (reason === undefined) throw error;
      onUnreadable(directory, reason);
    }
  }
  return best === undefined ? undefined : imageOf(best.state, best.directory);
}

/** Opens a copy of the files as the voter would open them, so that repairs change only the copy. */
async function readVoterFiles(directory: string, settings: VoterFileSettings): Promise<QuorumState> {
  for (let attempt = 1; ; attempt++) {
    try {
      const copy = copyToMemory(directory);
      const { store } = await openVoterFiles(copy, settings);
      store.release();
      return store.state;
    } catch (error) {
      if (readFailureReason(error, directory) === undefined || attempt === MAX_ATTEMPTS) throw error;
    }
  }
}

const COPIED_PATH = new RegExp(`memory:${QUORUM_DIRECTORY}(/[\\w.-]*\\w|)`, 'g');

/** Explains why the files cannot be read. Returns undefined if the error is a bug. */
function readFailureReason(error: unknown, directory: string): string | undefined {
  // The error names the copy, but the user needs the real file.
  if (error instanceof QuorumStoreError)
    return error.message.replace(COPIED_PATH, (_, name) => join(directory, name));
  const { syscall, message } = error as NodeJS.ErrnoException;
  return syscall === undefined ? undefined : `${directory} cannot be read: ${message}.`;
}

/**
 * Copies the files of a voter into memory. The log is copied first, because the voter may be running, and the files
 * that describe the log must not be older than the copy of the log.
 */
function copyToMemory(directory: string): MemoryDisk {
  const disk = new MemoryDisk();
  disk.makeDirectory(QUORUM_DIRECTORY);
  const names = readdirSync(directory, { withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ name }) => name);
  const rank = (name: string): number => (name.endsWith('.log') ? 0 : 1);
  for (const name of names.sort((one, other) => rank(one) - rank(other))) {
    const bytes = readFileSync(join(directory, name));
    const file = disk.open(`${QUORUM_DIRECTORY}/${name}`, 'create');
    file.write(0, [bytes]);
    file.close();
  }
  return disk;
}

/** Whether the log of `one` is more up to date than that of `other`: by last term, then by last index, as in Raft. */
function reachesFurther(one: QuorumState, other: QuorumState): boolean {
  const [end, otherEnd] = [endOf(one), endOf(other)];
  return end.term === otherEnd.term ? end.index > otherEnd.index : end.term > otherEnd.term;
}

function endOf({ entries, snapshot }: QuorumState): { readonly index: number; readonly term: number } {
  const last = entries.at(-1);
  if (snapshot === undefined || (last !== undefined && last.index > snapshot.index))
    return last ?? { index: 0, term: 0 };
  return snapshot;
}

function imageOf({ snapshot, entries }: QuorumState, directory: string): MetadataImage | undefined {
  const recordsIn = ({ index, kind, data }: RaftEntry): MetadataRecord[] =>
    isProposal(kind) ? decodeRecords(data, `entry ${index} of ${directory}`) : [];
  let image = emptyImage;
  try {
    if (snapshot !== undefined) {
      const { index, term, data } = snapshot;
      image = apply(
        image,
        decodeRecords(data, `the snapshot of entry ${index} in ${directory}`),
        index,
        term,
      );
    }
    for (const entry of entries)
      if (entry.index > image.offset) image = apply(image, recordsIn(entry), entry.index, entry.term);
  } catch (cause) {
    if (cause instanceof TidemarkError) throw cause;
    throw new TidemarkError(
      'DATA_DIRECTORY_INVALID',
      `The metadata in ${directory} cannot be read: ${(cause as Error).message}.`,
      { cause },
    );
  }
  return image.clusterId === undefined ? undefined : image;
}
