import { createHash, randomBytes } from 'node:crypto';
import { readdirSync, rmSync, statSync } from 'node:fs';
import { link, open, readdir, rename, rm } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { hostname } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import { TidemarkError } from '../common/errors.ts';
import { LOCK_STALE_MS } from '../common/limits.ts';
import { sinceEpochMs } from '../common/wall-time.ts';
import { wallClock } from '../platform/clock.ts';
import { PRIVATE_FILE } from '../platform/file-disk.ts';
import { HeldLock, type LockFile } from '../platform/held-lock.ts';
import { OpenDirectory } from '../platform/open-directory.ts';
import { thisProcess } from '../platform/process-identity.ts';
import {
  brokerSocket,
  call,
  decodeHolder,
  encodeHolder,
  type Holder,
  type HolderSocket,
  type HolderState,
  hasHolderWithoutLock,
  identityOf,
  isCopied,
  isElsewhere,
  LOCK_NAME,
  listen,
  mayWakeUp,
  NO_PID,
  readLock,
  type SeenLock,
  SOCKET_SUFFIX,
  stateOf,
  TEMPORARY_SUFFIX,
  unreadable,
} from './lock-holder.ts';

/** A process that takes the lock needs its temporary files only for a moment. Older files are left over. */
const TEMPORARY_MAX_MS = 60_000;

/** How often a process tries to take the lock while others are taking it. */
const TRIES_MAX = 20;

/** The sockets of the process that holds a lock. */
export interface HostDoor {
  /** A process that knows this can read the lock, and so may use the directory. */
  readonly secret: string;
  /** Hands the connections of other processes to `accept`. They are closed when the lock is given up. */
  serve(accept: (socket: Socket) => void): void;
  /** Returns the path at which an incarnation of a broker listens. */
  brokerSocket(incarnation: number): string;
}

/** Thrown if another process of this machine has the lock, or is taking it. A caller may connect to that one. */
export class LockTakenError extends TidemarkError {
  /** Names that process in a sentence. */
  readonly holder: string;

  constructor(holder: string, message: string) {
    super('DATA_DIRECTORY_LOCKED', message);
    this.holder = holder;
  }
}

/**
 * Makes sure that only one cluster uses a data directory. Its holder listens on a socket beside the lock
 * file. The kernel ends the socket with the process, and answers for it in all containers of the machine,
 * even while the process stands still. Other machines cannot reach the socket: they see that the holder
 * touches the lock file. The lock is not taken from a holder that may only be paused.
 *
 * The lock file is created by a hard link, so it always appears with its full content. The lock of a dead
 * process can be taken over. A second lock, named after the content of the first, decides who may do that; if
 * its holder dies too, the same rule applies to it.
 */
export class DirectoryLock {
  /** Whether the previous holder has died or left the lock behind, so that the files may not be in order. */
  readonly isTakenOver: boolean;
  /** The threads of this process use this to check whether it still has the lock. */
  readonly file: LockFile;
  readonly #held: HeldLock;
  readonly #directory: OpenDirectory;
  readonly #path: string;
  readonly #socket: HolderSocket;
  #holder: Holder;

  private constructor(
    directory: OpenDirectory,
    socket: HolderSocket,
    { mine, isTakenOver }: Extract<Taken, { mine: Holder }>,
  ) {
    this.isTakenOver = isTakenOver;
    this.file = { path: join(directory.path, LOCK_NAME), mark: `"token":"${mine.token}"` };
    this.#held = new HeldLock(this.file);
    this.#directory = directory;
    this.#path = join(directory.root, LOCK_NAME);
    this.#socket = socket;
    this.#holder = mine;
  }

  /**
   * Takes the lock. Rejects with DATA_DIRECTORY_LOCKED if another live process has it. The last holder may
   * have run on another machine, or on this one before a reboot. In that case it must not have touched the
   * lock for `silenceMs`.
   */
  static async acquire(path: string, silenceMs = LOCK_STALE_MS): Promise<DirectoryLock> {
    const directory = new OpenDirectory(path);
    const token = randomBytes(8).toString('hex');
    const socket = await listen(directory.root, token);
    try {
      if (await hasHolderWithoutLock(directory.root)) {
        const sentence = `The lock of the data directory ${path} was deleted while its host is still alive. End that process first: it could still write there.`;
        throw new TidemarkError('DATA_DIRECTORY_LOCKED', sentence);
      }
      const { address } = socket;
      const holder: Holder = {
        ...thisProcess(),
        host: hostname(),
        socket: address,
        powerLost: false,
        token,
        secret: randomBytes(16).toString('hex'),
        directory: identityOf(directory.root),
      };
      const taken = await take(join(directory.root, LOCK_NAME), holder, silenceMs);
      if ('other' in taken) throw locked(path, taken);
      socket.mark(true);
      await sweepRemains(directory.root, address);
      return new DirectoryLock(directory, socket, taken);
    } catch (error) {
      socket.close();
      directory.close();
      throw error;
    }
  }

  /** Whether the machine may have gone down since the files were last known to be in order. */
  get wasPowerLost(): boolean {
    return this.#holder.powerLost;
  }

  /** False if the lock was deleted, another process has taken it, or another volume is in its place. */
  get isOurs(): boolean {
    return this.#held.isOurs;
  }

  /**
   * Leads to the directory, even if another volume is mounted over its path. Valid until the lock is given
   * up.
   */
  get root(): string {
    return this.#directory.root;
  }

  /** How other processes reach this one. */
  get door(): HostDoor {
    const { socket, secret } = this.#holder;
    return {
      secret,
      serve: (accept) => this.#socket.serve(accept),
      brokerSocket: (incarnation) => brokerSocket(this.root, socket, incarnation),
    };
  }

  /** Throws a DiskError if another process has taken the directory. Call it before each write. */
  readonly require = (): void => this.#held.require();

  /** Notes that the files were checked and are in order again. */
  async recovered(): Promise<void> {
    if (!this.#holder.powerLost) return;
    this.#holder = { ...this.#holder, powerLost: false };
    await replaceWhole(this.#path, encodeHolder(this.#holder));
  }

  /**
   * Removes the lock, if it is still ours. If the files were not checked after a power cut, the lock stays as
   * with leave().
   */
  async release(): Promise<void> {
    if (this.#holder.powerLost) await this.leave();
    else await this.#end(() => rm(this.#path, { force: true }));
  }

  /**
   * Leaves the lock behind without a live holder, if it is still ours, because the files are not in order.
   * The next process learns from it whether the machine has gone down since.
   */
  async leave(): Promise<void> {
    const text = encodeHolder({ ...this.#holder, pid: NO_PID });
    await this.#end(async () => {
      try {
        await replaceWhole(this.#path, text);
      } catch {
        // A full disk still accepts new bytes in place of old ones, and the text is not longer: no pid has
        // more digits.
        await writeTo(this.#path, text, 'r+');
      }
    });
  }

  /**
   * Gives up the lock when the process exits with files that are not in order. If the system has a name for
   * each boot, the lock stays: its socket ends with the process, and the boot tells whether the machine has
   * gone down since.
   */
  abandon(): void {
    if (this.#holder.boot === '' && !this.wasPowerLost && this.isOurs) rmSync(this.#path, { force: true });
  }

  /** Gives up the lock, if it is still ours. */
  async #end(giveUp: () => Promise<void>): Promise<void> {
    this.#held.end();
    this.#socket.mark(false);
    try {
      if (readLock(this.#path)?.text === encodeHolder(this.#holder)) await giveUp();
    } finally {
      this.#socket.close();
      this.#directory.close();
    }
  }
}

/** Returns the live process that holds the lock of a data directory. */
export async function lockHolder(path: string): Promise<Holder | undefined> {
  const directory = new OpenDirectory(path);
  try {
    const lock = join(directory.root, LOCK_NAME);
    const seen = readLock(lock);
    const holder = seen && decodeHolder(seen.text);
    const state = holder && (await stateOf(lock, seen, holder, LOCK_STALE_MS));
    return state === 'listens' || state === 'out of reach' ? holder : undefined;
  } finally {
    directory.close();
  }
}

/** A connection to the holder of a lock. */
export interface HolderConnection extends Pick<HostDoor, 'brokerSocket'> {
  readonly holder: Holder;
  readonly socket: Socket;
}

/**
 * Connects to the holder of a directory's lock. Resolves to undefined if there is none, or if it cannot be reached.
 * Writes nothing. The paths of the brokers' sockets are valid until the connection closes.
 */
export async function callHolder(path: string): Promise<HolderConnection | undefined> {
  const directory = new OpenDirectory(path);
  let socket: Socket | undefined;
  try {
    const holder = readHolder(directory.root);
    const answer = holder && (await call(directory.root, holder));
    if (holder === undefined || typeof answer !== 'object') return undefined;
    socket = answer.once('close', () => directory.close());
    return { holder, socket, brokerSocket: (number) => brokerSocket(directory.root, holder.socket, number) };
  } finally {
    if (socket === undefined) directory.close();
  }
}

/** Returns the process that a lock names, which may have ended. */
export function readHolder(directory: string): Holder | undefined {
  const holder = decodeHolder(readLock(join(directory, LOCK_NAME))?.text ?? '');
  return holder?.pid === NO_PID ? undefined : holder;
}

type Taken = { readonly mine: Holder; readonly isTakenOver: boolean } | Refusal;

type Refusal = { readonly other: Holder; readonly state: HolderState } | { readonly other: 'unknown' };

/** Takes the lock, or returns its live holder. Returns 'unknown' if other processes kept taking it. */
async function take(path: string, holder: Holder, silenceMs: number): Promise<Taken> {
  for (let tries = 0; tries < TRIES_MAX; tries++) {
    const seen = readLock(path);
    if (seen === undefined) {
      if (await createWhole(path, encodeHolder(holder))) return { mine: holder, isTakenOver: false };
      continue;
    }
    const found = decodeHolder(seen.text);
    if (found === undefined) throw unreadable(path, 'is a lock file that cannot be read');
    const state = await stateOf(path, seen, found, silenceMs);
    const isFree = state === 'ended' || (state === 'silent' && !mayWakeUp(dirname(path), found));
    if (!isFree) {
      // The holder may have released the lock just now, and closed its socket.
      if (state === 'listens' || readLock(path)?.text === seen.text) return { other: found, state };
      continue;
    }
    const taken = await replaceDead(path, seen, found, holder, silenceMs);
    if (taken !== 'again') return taken;
  }
  return { other: 'unknown' };
}

/** Replaces the lock of a dead process, unless another process was faster. */
async function replaceDead(
  path: string,
  seen: SeenLock,
  dead: Holder,
  holder: Holder,
  silenceMs: number,
): Promise<Taken | 'again'> {
  const right = `${path}.${createHash('sha256').update(seen.text).digest('hex').slice(0, 16)}`;
  const taken = await take(right, holder, silenceMs);
  if ('other' in taken) return taken;
  try {
    // The previous holder of this second lock has replaced the first one before it released the second. Or
    // the holder of the first one, on another machine, has woken up.
    const now = readLock(path);
    if (now?.text !== seen.text || now.touchedMs !== seen.touchedMs) return 'again';
    const isSameBoot = dead.boot !== '' && dead.boot === holder.boot;
    const mine = { ...holder, powerLost: dead.powerLost || !isSameBoot };
    await replaceWhole(path, encodeHolder(mine));
    await removeSockets(dirname(path), dead);
    return { mine, isTakenOver: true };
  } finally {
    await rm(right, { force: true });
  }
}

/** Removes the sockets of a holder that has ended, and of its brokers. Those of a copy's original stay. */
async function removeSockets(directory: string, holder: Holder): Promise<void> {
  const { socket, token } = holder;
  const place = dirname(resolve(directory, socket));
  if (socket === '' || (socket !== basename(socket) && isCopied(directory, holder))) return;
  const names = await readdir(place).catch(() => []);
  for (const name of names)
    if (name.startsWith(`${LOCK_NAME}.${token}.`) && name.endsWith(SOCKET_SUFFIX))
      await rm(join(place, name), { force: true });
}

/** Creates a file with its full content. Returns false if the file exists already. */
async function createWhole(path: string, text: string): Promise<boolean> {
  const temporary = await writeTemporary(path, text);
  try {
    await link(temporary, path);
    return true;
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException;
    if (code === 'EEXIST') return false;
    // Without hard links, the content appears a moment after the file.
    if (code === 'EPERM' || code === 'ENOTSUP' || code === 'EOPNOTSUPP' || code === 'ENOSYS')
      return await createExclusively(path, text);
    throw cause;
  } finally {
    await rm(temporary, { force: true });
  }
}

async function createExclusively(path: string, text: string): Promise<boolean> {
  try {
    await writeTo(path, text, 'wx');
    return true;
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'EEXIST') return false;
    throw cause;
  }
}

async function replaceWhole(path: string, text: string): Promise<void> {
  const temporary = await writeTemporary(path, text);
  try {
    await rename(temporary, path);
  } catch (error) {
    await rm(temporary, { force: true });
    throw error;
  }
}

async function writeTemporary(path: string, text: string): Promise<string> {
  const temporary = `${path}.${randomBytes(8).toString('hex')}${TEMPORARY_SUFFIX}`;
  try {
    await writeTo(temporary, text, 'wx');
    return temporary;
  } catch (error) {
    // On a full disk, the file is created without content.
    await rm(temporary, { force: true });
    throw error;
  }
}

/**
 * Removes the files of processes that died while they took the lock. Newer files may belong to a process that
 * takes it now.
 */
async function sweepRemains(directory: string, socket: string): Promise<void> {
  for (const name of readdirSync(directory)) {
    const isRemain = name.endsWith(TEMPORARY_SUFFIX) || name.endsWith(SOCKET_SUFFIX);
    if (!isLockFile(name) || !isRemain || name === socket) continue;
    const path = join(directory, name);
    const stats = statSync(path, { throwIfNoEntry: false });
    if (stats !== undefined && sinceEpochMs(wallClock()) - stats.mtimeMs > TEMPORARY_MAX_MS)
      await rm(path, { force: true });
  }
}

async function writeTo(path: string, text: string, flags: 'wx' | 'r+'): Promise<void> {
  const file = await open(path, flags, PRIVATE_FILE);
  try {
    await file.write(text);
    // Without this, a power cut could leave an empty lock.
    await file.sync();
  } finally {
    await file.close();
  }
}

function locked(directory: string, refusal: Refusal): TidemarkError {
  const code = 'DATA_DIRECTORY_LOCKED';
  if (!('state' in refusal)) {
    const sentence = `The data directory ${directory} is being locked by other processes at this moment. Try again.`;
    return new LockTakenError('another process', sentence);
  }
  const { other, state } = refusal;
  const inUse = `The data directory ${directory} is in use by ${nameOf(other)}`;
  if (state === 'listens') {
    return new LockTakenError(
      nameOf(other),
      `${inUse}. Only one process runs its brokers. To share it, open it with openQueue(name, { dataDir }) or connect({ dataDir, host: true }). Commands reach it with --data.`,
    );
  }
  if (state === 'silent') {
    return new TidemarkError(
      code,
      `${inUse}, which shows no sign of life. It may only be paused, and could then write again: ${isElsewhere(other) ? 'this is a network file system' : 'its socket cannot be reached from this container'}, so nothing tells the difference. Make sure that the process has ended, and then delete ${join(directory, LOCK_NAME)}.`,
    );
  }
  return new TidemarkError(code, `${inUse}. ${whyOutOfReach(other)}`);
}

/** Explains why the socket of a holder that runs cannot be reached. */
export function whyOutOfReach(holder: Holder): string {
  const reason = isElsewhere(holder)
    ? 'It runs on another machine, and only processes of one machine can share a directory.'
    : 'Its socket cannot be reached from here: the socket was deleted, or the file system has no sockets and the two processes have different temporary directories.';
  return `${reason} End that process. Or start it with the option listen, and use connect({ brokers }) here.`;
}

/** Names a holder in a sentence. */
export function nameOf(holder: Holder): string {
  const own = { ...thisProcess(), host: hostname() };
  const { pid, host, namespace } = holder;
  // Containers that start together may have the same name, pid and start time.
  const isAlike = pid === own.pid && host === own.host && holder.startTime === own.startTime;
  if (isAlike && namespace === own.namespace) return `this process (pid ${pid})`;
  let where = '';
  if (host !== own.host) where = ` on '${host}'`;
  else if (pid === own.pid) where = ' in another container';
  return `the process with pid ${pid}${where}`;
}

/** Whether the file is the lock, or belongs to an attempt to take it. */
export function isLockFile(name: string): boolean {
  return name === LOCK_NAME || name.startsWith(`${LOCK_NAME}.`);
}
