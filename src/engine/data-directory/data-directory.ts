import {
  accessSync,
  constants,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { show } from '../common/errors.ts';
import { LOCK_CHECK_INTERVAL_MS } from '../common/limits.ts';
import type { Durability } from '../common/types.ts';
import { votersFor } from '../core/metadata/voter-set.ts';
import type { Member } from '../core/raft/index.ts';
import type { Disk } from '../log/files/disk.ts';
import { MemoryDisk } from '../log/files/memory-disk.ts';
import { systemClock } from '../platform/clock.ts';
import { leadsTo } from '../platform/open-directory.ts';
import { isAlive, type ProcessIdentity, thisProcess } from '../platform/process-identity.ts';
import { newUuid } from '../platform/random.ts';
import type { BrokerHome } from '../shared/control-messages.ts';
import { CLUSTER_FILE, type ClusterOrigin, decodeClusterOrigin, writeClusterFile } from './cluster-file.ts';
import { DirectoryLock, type HostDoor, isLockFile } from './directory-lock.ts';
import {
  brokerName,
  guarded,
  holdsCluster,
  identify,
  invalid,
  isInOrder,
  LITTER,
  makeDirectory,
  type Place,
  placeAt,
  refusal,
} from './place.ts';
import {
  createVoterFiles,
  hasVoterFiles,
  type OpenedVoter,
  openVoterFiles,
  removeUnusedVoterFiles,
  setVoterFilesAside,
} from './voter-files.ts';

/** How many names an error about foreign files lists. */
const SHOWN_MAX = 3;

/**
 * The directory of a cluster: `.lock`, `cluster.json`, and `broker-N/` for each broker, with the files of its
 * voter. Nothing is written before the directory is known to be ours, or empty, and is locked.
 */
export class DataDirectory {
  readonly clusterId: string;
  /** The first voters of the cluster. */
  readonly founders: readonly Member[];
  /** Whether this start has created the cluster. */
  readonly isNew: boolean;
  readonly #place: Place | undefined;
  readonly #durability: Durability;
  /** Maps a broker to the disk in memory with its voter's files. */
  readonly #disks: Map<number, Disk>;
  /** Brokers that have got a new directory in an existing cluster. */
  readonly #emptied = new Set<number>();

  constructor(
    { clusterId, founders }: ClusterOrigin,
    isNew: boolean,
    place: Place | undefined,
    durability: Durability,
    disks = new Map<number, Disk>(),
  ) {
    this.clusterId = clusterId;
    this.founders = founders;
    this.isNew = isNew;
    this.#place = place;
    this.#durability = durability;
    this.#disks = disks;
  }

  /** Undefined with durability 'memory', which keeps no files. */
  get path(): string | undefined {
    return this.#place?.path;
  }

  /** Whether the directory, and the topics in it, stay when the cluster closes. */
  get isKept(): boolean {
    return this.#place?.lock !== undefined;
  }

  /** How other processes reach this one. Undefined unless the directory is kept. */
  get door(): HostDoor | undefined {
    return this.#place?.lock?.door;
  }

  /** Brokers that have a voter, by ascending id. */
  get voters(): readonly number[] {
    const ids = this.#place === undefined ? [...this.#disks.keys()] : this.#place.brokers();
    return ids.filter((id) => hasVoterFiles(this.#disk(id))).sort((one, other) => one - other);
  }

  /** Founders whose voter files are gone. */
  get lostVoters(): readonly number[] {
    const { voters } = this;
    return this.founders.map(({ id }) => id).filter((id) => !voters.includes(id));
  }

  /**
   * Opens the files of a broker's voter, and creates them if there are none. They can be opened again after
   * the store is closed or released. Throws a QuorumStoreError if they are damaged or belong to another
   * voter.
   */
  async openVoterFiles(broker: number): Promise<OpenedVoter> {
    await this.#place?.makeHome(broker);
    const lock = this.#place?.lock;
    const disk = this.#place?.voterDisk(broker) ?? this.#disk(broker);
    try {
      return await openVoterFiles(disk, {
        clusterId: this.clusterId,
        broker,
        isDurable: lock !== undefined,
        mayLoseUrgent: this.#durability !== 'fsync',
        wasPowerLost: lock?.wasPowerLost === true,
      });
    } finally {
      // A change that is still under way would create the directory again after it was set aside.
      await disk.written?.();
    }
  }

  /**
   * Moves the damaged files of a voter out of the way, together with its identity. Returns their new path.
   */
  setVoterFilesAside(broker: number): string {
    return setVoterFilesAside(this.#disk(broker));
  }

  /** Whether the machine may have gone down since the cluster last ran. */
  get wasPowerLost(): boolean {
    return this.#place?.lock?.wasPowerLost === true;
  }

  /** Returns the place where a broker keeps its files. */
  home(id: number): BrokerHome | undefined {
    if (this.#place === undefined) return undefined;
    const { path, lock } = this.#place;
    return {
      path: join(path, brokerName(id)),
      root: this.#place.rootOf(id),
      isTemporary: lock === undefined,
      wasPowerLost: lock?.wasPowerLost === true,
      hasLostAll: this.#emptied.has(id),
      lock: lock?.file,
    };
  }

  /**
   * Creates the broker's directory if there is none. Returns the directory id with which the broker
   * registers. In memory the id is new at every call, because the broker has lost its data.
   */
  async prepare(broker: number): Promise<string> {
    if (this.#place === undefined) return newUuid();
    await this.#place.makeHome(broker);
    const found = await identify(this.#place, this.clusterId, broker);
    // In a new cluster no broker had data before.
    if (found.isNew && !this.isNew) this.#emptied.add(broker);
    return found.directoryId;
  }

  /** Deletes all data of a broker and its voter, which must not be running, as if the disk was replaced. */
  async wipe(broker: number): Promise<void> {
    this.#disks.delete(broker);
    if (this.#place === undefined) return;
    await this.#place.wipe(broker);
    this.#emptied.add(broker);
  }

  /**
   * Returns undefined while the cluster can go on with its files. Otherwise says what was deleted or
   * replaced: all files, or those of this broker, without which the cluster cannot start.
   */
  lossOf(vital?: number): string | undefined {
    if (this.#place === undefined) return undefined;
    const { path } = this.#place;
    let lost = path;
    if (this.#place.isOurs()) {
      if (vital === undefined || this.#place.brokers().includes(vital)) return undefined;
      lost = join(path, brokerName(vital));
    } else if (holdsCluster(path) && leadsTo(path, this.#place.root)) {
      return `The lock of ${path} was deleted, or another process has taken it, so its host (pid ${process.pid}) writes nothing there any more. What it has acknowledged is kept. Restart the host.`;
    }
    return `The directory ${lost} was deleted or replaced while the cluster used it, so no records can be kept there. Put it back, or start again with an empty data directory.`;
  }

  /** Notes that all logs are in order after a power cut. */
  async recovered(): Promise<void> {
    await this.#place?.lock?.recovered();
  }

  /**
   * Releases the lock, or leaves a note in it if a broker has not ended cleanly. Removes a temporary
   * directory.
   */
  async close(): Promise<void> {
    await this.#place?.close();
  }

  #disk(broker: number): Disk {
    if (this.#place !== undefined) return this.#place.disk(broker);
    let disk = this.#disks.get(broker);
    if (disk === undefined) {
      disk = new MemoryDisk();
      this.#disks.set(broker, disk);
    }
    return disk;
  }
}

/**
 * Opens the directory of a cluster, and creates the cluster if it is new: with this many brokers, one by
 * default, the first of which vote. Throws a TidemarkError if the directory cannot be used.
 */
export async function openDataDirectory(
  dataDir: string | undefined,
  durability: Durability,
  brokers: number | undefined,
  voters?: number,
): Promise<DataDirectory> {
  const count = votersFor(brokers ?? 1, voters);
  if (durability === 'memory') return openMemory(count);
  return dataDir === undefined ? openTemporary(count) : openKept(resolve(dataDir), durability, count);
}

/**
 * Refuses a start with another number of brokers than the directory has. `made` has the ids of the existing
 * ones, ascending.
 */
export function refuseOtherBrokers(path: string, made: readonly number[], wanted: number): void {
  if (made.length === wanted) return;
  if (wanted > made.length) {
    throw invalid(
      `The directory ${path} has a cluster with brokers: ${made.length}, and a start with ${wanted} cannot add any. Start it with brokers: ${made.length} and call addBroker(), or use another directory.`,
    );
  }
  const left = made.slice(wanted).map(brokerName);
  throw invalid(
    `The directory ${path} has a cluster with brokers: ${made.length}, and a start with ${wanted} would leave out ${left.join(', ')}. Start it with brokers: ${made.length}, or use another directory.`,
  );
}

/** Creates the origin of a new cluster. Keeps the ids of an interrupted creation, `begun`. */
function newOrigin(count: number, begun?: ClusterOrigin): ClusterOrigin {
  const founders = Array.from({ length: count }, (_, n): Member => {
    const known = begun?.founders.find(({ id }) => id === n + 1);
    return known ?? { id: n + 1, directoryId: newUuid() };
  });
  return { clusterId: begun?.clusterId ?? newUuid(), founders, isFounding: true };
}

async function openMemory(count: number): Promise<DataDirectory> {
  const origin = newOrigin(count);
  const disks = new Map<number, Disk>();
  for (const { id, directoryId } of origin.founders) {
    const disk = new MemoryDisk();
    await createVoterFiles(disk, directoryId, false);
    disks.set(id, disk);
  }
  return new DataDirectory(origin, true, undefined, 'memory', disks);
}

/** Opens a temporary directory. It is removed when the cluster closes, or else when the process exits. */
async function openTemporary(count: number): Promise<DataDirectory> {
  const path = guarded('created', join(tmpdir(), 'tidemark-...'), () => makeTemporaryDirectory());
  void sweepTemporaryDirectories().catch(() => undefined);
  const origin = newOrigin(count);
  const close = onceAndAtExit(
    () => removeTemporaryDirectory(path),
    () => removeTemporaryDirectoryNow(path),
  );
  const place = placeAt(path, undefined, close);
  try {
    await found(place, origin);
    return new DataDirectory(origin, true, place, 'os');
  } catch (error) {
    await place.close();
    throw error;
  }
}

async function openKept(path: string, durability: Durability, count: number): Promise<DataDirectory> {
  guarded('created', path, () => makeDirectory(path));
  requireAccess(path);
  refuseOtherContent(path);
  // A directory of a newer version is refused before a lock is written to it.
  readOrigin(path);
  const lock = await DirectoryLock.acquire(path).catch((cause) => {
    throw refusal('locked', path, cause);
  });
  const close = onceAndAtExit(
    () => (isInOrder(lock.root) ? lock.release() : lock.leave()),
    () => lock.abandon(),
  );
  const place = placeAt(path, lock, close);
  try {
    const known = readOrigin(path);
    // If the lock was taken from a process that still runs, that process notices it meanwhile. Timers and clocks
    // may each be off by a millisecond.
    if (known !== undefined)
      await new Promise<void>((wake) => systemClock.scheduleKept(LOCK_CHECK_INTERVAL_MS + 2, wake));
    if (known?.isFounding === false) return new DataDirectory(known, false, place, durability);
    const origin = newOrigin(count, known);
    await found(place, origin);
    return new DataDirectory(origin, true, place, durability);
  } catch (error) {
    await place.close();
    throw error;
  }
}

/**
 * Creates a cluster. Until `founding` disappears from cluster.json, no voter has voted, and a start after a
 * crash repeats all of this. After that, a founder whose files are missing has lost them.
 */
async function found(place: Place, origin: ClusterOrigin): Promise<void> {
  const file = join(place.path, CLUSTER_FILE);
  const isDurable = place.lock !== undefined;
  await writeClusterFile(file, origin, isDurable);
  for (const { id } of origin.founders) await place.makeHome(id);
  try {
    // An interrupted creation with more brokers may have left voter files that are not needed now.
    for (const id of place.brokers())
      if (!origin.founders.some((founder) => founder.id === id)) removeUnusedVoterFiles(place.disk(id));
    await Promise.all(
      origin.founders.map(({ id, directoryId }) => createVoterFiles(place.disk(id), directoryId, isDurable)),
    );
  } catch (cause) {
    throw refusal('created', place.path, cause);
  }
  await writeClusterFile(file, { ...origin, isFounding: false }, isDurable);
}

/** Functions that run when the process exits. All clusters share one listener. */
const leaving = new Set<() => void>();
const leaveAll = (): void => {
  for (const leave of leaving) leave();
};

/** Returns a function that runs `act`, once. If the process exits before that is done, `leave` runs. */
function onceAndAtExit(act: () => Promise<void>, leave: () => void): () => Promise<void> {
  if (leaving.size === 0) process.on('exit', leaveAll);
  leaving.add(leave);
  let done: Promise<void> | undefined;
  return () => {
    done ??= act().finally(() => {
      leaving.delete(leave);
      if (leaving.size === 0) process.off('exit', leaveAll);
    });
    return done;
  };
}

/** The directory's file modes are the right to use it, also for processes that only connect. */
export function requireAccess(path: string): void {
  guarded('used', path, () => accessSync(path, constants.R_OK | constants.W_OK | constants.X_OK));
}

/** Refuses a directory with other content, before a lock or any file of ours is created in it. */
function refuseOtherContent(path: string): void {
  const names = readdirSync(path).filter((name) => !LITTER.has(name) && !isLockFile(name));
  if (names.length === 0 || names.includes(CLUSTER_FILE)) return;
  // Only this file is left of a first start that was killed while it wrote it.
  if (names.every((name) => name === `${CLUSTER_FILE}.tmp`)) return;
  const found = names.slice(0, SHOWN_MAX).map(show).join(', ');
  const more = names.length > SHOWN_MAX ? ` and ${names.length - SHOWN_MAX} more` : '';
  const advice = names.some((name) => /^broker-\d+$/.test(name))
    ? `${CLUSTER_FILE} is missing: restore it from a copy, or use an empty directory`
    : 'use an empty directory, or one that Tidemark has created';
  throw invalid(
    `The directory ${path} is not a data directory of Tidemark, because it contains ${found}${more}; ${advice}.`,
  );
}

/** Returns undefined if no cluster was created in the directory. */
export function readOrigin(path: string): ClusterOrigin | undefined {
  const file = join(path, CLUSTER_FILE);
  const text = guarded('read', file, () => readIfThere(file));
  return text === undefined ? undefined : decodeClusterOrigin(text, file);
}

export function readIfThere(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw cause;
  }
}

/**
 * Names the process that owns a temporary directory, so that later processes can remove it if that one was
 * killed.
 */
const OWNER_FILE = '.owner';
const PREFIX = 'tidemark-';
/** The names that mkdtemp creates. */
const NAME = /^tidemark-[a-zA-Z0-9]{6}$/;

/**
 * Creates a directory for this process, which must remove it. If the process is killed first, a later one
 * does.
 */
export function makeTemporaryDirectory(): string {
  const path = mkdtempSync(join(tmpdir(), PREFIX));
  try {
    writeFileSync(join(path, OWNER_FILE), `${JSON.stringify(thisProcess())}\n`, { flag: 'wx' });
    return path;
  } catch (error) {
    rmSync(path, { recursive: true, force: true });
    throw error;
  }
}

/** Removes the directory in the background, because that takes seconds with large logs. */
async function removeTemporaryDirectory(path: string): Promise<void> {
  for (const each of removalOrder(path)) await rm(each, { recursive: true, force: true });
}

/** Removes the directory at once, for a process that exits. */
function removeTemporaryDirectoryNow(path: string): void {
  for (const each of removalOrder(path)) rmSync(each, { recursive: true, force: true });
}

/**
 * Lists the files in the order of their removal. The owner's name goes last: if the process ends meanwhile, a
 * later one can go on.
 */
function removalOrder(path: string): string[] {
  if (!existsSync(path)) return [];
  const contents = readdirSync(path).filter((name) => name !== OWNER_FILE);
  return [...contents.map((name) => join(path, name)), path];
}

/**
 * Removes the temporary directories of dead processes in the background. Only those of this user count, from
 * the same process namespace, whose process is certainly gone. Errors do not matter, because the next start
 * tries again.
 */
async function sweepTemporaryDirectories(): Promise<void> {
  const root = tmpdir();
  const { namespace } = thisProcess();
  for (const name of readdirSync(root).filter((each) => NAME.test(each))) {
    const path = join(root, name);
    try {
      if (statSync(path).uid !== (process.getuid?.() ?? 0)) continue;
      const owner = JSON.parse(readFileSync(join(path, OWNER_FILE), 'utf8')) as ProcessIdentity;
      const isOurs = Number.isInteger(owner.pid) && owner.pid > 0 && owner.namespace === namespace;
      if (!isOurs || isAlive(owner)) continue;
      await removeTemporaryDirectory(path);
    } catch {
      // The directory belongs to somebody else, or another process is removing it.
    }
  }
}
