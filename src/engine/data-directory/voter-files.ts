import { Buffer } from 'node:buffer';
import { sinceEpochMs } from '../common/wall-time.ts';
import type { Member } from '../core/raft/index.ts';
import {
  decodeChecked,
  encodeChecked,
  moveDirectory,
  readWhole,
  replaceFile,
  replaceFileNow,
} from '../log/files/checkpoint-files.ts';
import type { Disk } from '../log/files/disk.ts';
import {
  QUORUM_DIRECTORY,
  QuorumStore,
  QuorumStoreError,
  type QuorumStoreSettings,
} from '../log/quorum-store.ts';
import { systemPlatform } from '../platform/system.ts';
import type { DirectoryPlatform } from './directory-layout.ts';

/** The file that holds a voter's id, with a checksum. If it is missing, the voter's other files count as corrupt. */
const VOTER_ID = 'voter-id';
const VOTER_ID_FILE = `${QUORUM_DIRECTORY}/${VOTER_ID}`;

/** A corrupt voter directory is renamed to this prefix plus a random suffix. */
const CORRUPT_PREFIX = `${QUORUM_DIRECTORY}.damaged-`;
/** Matches the random suffix after CORRUPT_PREFIX. The suffix is too long to be mistaken for a partition number. */
const ASIDE_NUMBER = /^[0-9a-f]{8}$/;

const UUID = /^[\w-]{22}$/;

export interface VoterFileSettings extends Omit<QuorumStoreSettings, 'self' | 'wallClockMs'> {
  readonly broker: number;
}

export interface OpenedVoter {
  readonly member: Member;
  readonly store: QuorumStore;
}

/**
 * Creates the files of a voter with this identity. Can be repeated after a crash, as long as no voter has
 * voted.
 */
export async function createVoterFiles(disk: Disk, voterId: string, isDurable: boolean): Promise<void> {
  disk.makeDirectory(QUORUM_DIRECTORY);
  // Without this sync, a power failure could remove the new directory with everything in it. It could also undo
  // setVoterFilesAside(), and so bring back a voter that has been replaced.
  if (isDurable) await disk.syncDirectory('');
  if (isDurable) await replaceFile(disk, VOTER_ID_FILE, encodeChecked(voterId));
  else replaceFileNow(disk, VOTER_ID_FILE, encodeChecked(voterId));
}

/** Whether the broker has a voter's directory, even an empty or corrupt one. */
export function hasVoterFiles(disk: Disk): boolean {
  return disk.list('').includes(`${QUORUM_DIRECTORY}/`);
}

/** Deletes a voter's directory if it holds only the voter's id, as after an interrupted creation of the cluster. */
export function removeUnusedVoterFiles(disk: Disk): void {
  if (hasVoterFiles(disk) && disk.list(QUORUM_DIRECTORY).every(isVoterId)) disk.remove(QUORUM_DIRECTORY);
}

/**
 * Opens the files of a broker's voter. If there are none, creates a voter with a new id. Throws a QuorumStoreError if
 * the files are corrupt or belong to another voter.
 */
export async function openVoterFiles(
  disk: Disk,
  settings: VoterFileSettings,
  platform: DirectoryPlatform = systemPlatform,
): Promise<OpenedVoter> {
  const member = { id: settings.broker, directoryId: await voterIdOf(disk, settings.isDurable, platform) };
  const wallClockMs = (): number => sinceEpochMs(platform.clock.wallClock());
  const store = await QuorumStore.open(disk, { ...settings, self: member, wallClockMs });
  return { member, store };
}

/**
 * Renames a corrupt voter directory, including the voter's id, and returns the new path. The rename is not durable
 * until createVoterFiles() syncs the parent directory.
 */
export function setVoterFilesAside(disk: Disk, platform: DirectoryPlatform = systemPlatform): string {
  const aside = `${CORRUPT_PREFIX}${Buffer.from(platform.newUuid(), 'base64url').toString('hex', 0, 4)}`;
  // The id goes first. If a crash left it behind without the other files, the voter would forget its votes.
  moveDirectory(disk, QUORUM_DIRECTORY, aside, VOTER_ID);
  return disk.locate(aside);
}

/** Whether a directory of this name belongs to a voter, and not to a partition. */
export function isVoterDirectory(name: string): boolean {
  if (name === QUORUM_DIRECTORY) return true;
  return name.startsWith(CORRUPT_PREFIX) && ASIDE_NUMBER.test(name.slice(CORRUPT_PREFIX.length));
}

function isVoterId(name: string): boolean {
  return name === VOTER_ID || name === `${VOTER_ID}.tmp`;
}

async function voterIdOf(disk: Disk, isDurable: boolean, platform: DirectoryPlatform): Promise<string> {
  disk.makeDirectory(QUORUM_DIRECTORY);
  const bytes = readWhole(disk, VOTER_ID_FILE);
  if (bytes !== undefined) {
    const written = decodeChecked(bytes);
    if (written !== undefined && UUID.test(written)) return written;
    throw new QuorumStoreError(
      'corrupt',
      `The file ${disk.locate(VOTER_ID_FILE)} does not contain a voter id.`,
    );
  }
  // The id is missing. If there are other files than a half-written id file, it is unknown which voter they belong to.
  if (!disk.list(QUORUM_DIRECTORY).every(isVoterId))
    throw new QuorumStoreError('corrupt', `The file ${disk.locate(VOTER_ID_FILE)} is missing.`);
  const voterId = platform.newUuid();
  await createVoterFiles(disk, voterId, isDurable);
  return voterId;
}
