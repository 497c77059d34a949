// Finds out which process holds the lock of a data directory, and whether it is alive. On the same machine
// its socket shows that; other machines go by the timestamp of the lock file.
import { randomBytes } from 'node:crypto';
import {
  chmodSync,
  closeSync,
  fstatSync,
  openSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  statfsSync,
  statSync,
} from 'node:fs';
import type { Socket } from 'node:net';
import { hostname, tmpdir } from 'node:os';
import { basename, dirname, isAbsolute, join, resolve } from 'node:path';
import { TidemarkError } from '../common/errors.ts';
import { nowMs, systemClock } from '../platform/clock.ts';
import { PRIVATE_FILE } from '../platform/file-disk.ts';
import {
  connectTo,
  isPipe,
  listenAt,
  MAX_SOCKET_PATH_BYTES,
  PIPES,
  type Refusal,
  refusalOf,
} from '../platform/local-socket.ts';
import { type ProcessIdentity, runStateOf, thisProcess } from '../platform/process-identity.ts';

export const LOCK_NAME = '.lock';
export const SOCKET_SUFFIX = '.socket';
export const TEMPORARY_SUFFIX = '.tmp';

/** How often a process checks whether a holder on another machine has touched its lock. */
const TOUCH_POLL_MS = 250;

/** The bytes to reserve in the path of the holder's socket. A broker's socket has the same path plus a number. */
const MAX_NUMBER_BYTES = 8;

/** The random bytes in a holder's token, which is written in hex. */
export const TOKEN_BYTES = 8;

/** The longest path of a directory in which a holder and its brokers can listen. */
export const MAX_SOCKET_DIRECTORY_BYTES =
  MAX_SOCKET_PATH_BYTES - `/${LOCK_NAME}.${SOCKET_SUFFIX}`.length - 2 * TOKEN_BYTES - MAX_NUMBER_BYTES;

/**
 * The file mode that marks the socket of the lock's holder. The socket of a process that is still trying to acquire the
 * lock has the mode PRIVATE_FILE.
 */
const HOLDER_MODE = 0o700;

/** The types of file systems that several machines may mount: NFS, SMB, CIFS, SMB2, Ceph, Lustre, GFS2, OCFS2. */
const NETWORK_FILE_SYSTEMS = new Set([
  0x6969, 0x517b, 0xff534d42, 0xfe534d42, 0x00c36400, 0x0bd00bd0, 0x01161970, 0x7461636f,
]);

/** The process that holds a lock. */
export interface Holder extends ProcessIdentity {
  /** The name of the process's machine or container. */
  readonly host: string;
  /**
   * The socket on which the process listens: a name in the data directory, a path elsewhere, or '' if it
   * cannot listen.
   */
  readonly socket: string;
  /** Distinguishes this lock from all others. */
  readonly token: string;
  /**
   * Other processes send this to the holder, to show that they can read the lock. The token would not do,
   * because it is part of the socket's name.
   */
  readonly secret: string;
  /** The device and inode of the locked directory. They reveal a lock file that was copied to another directory. */
  readonly directory: string;
}

/** A lock file, and when it was last touched. */
export interface LockSnapshot {
  readonly text: string;
  readonly touchedMs: number;
}

/** Returns undefined if there is no lock. */
export function readLock(path: string): LockSnapshot | undefined {
  try {
    // Open the file instead of calling stat(). A network file system then asks its server, and not its attribute cache.
    const file = openSync(path, 'r');
    try {
      return { touchedMs: fstatSync(file).ctimeMs, text: readFileSync(file, 'utf8') };
    } finally {
      closeSync(file);
    }
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException;
    if (code === 'ENOENT') return undefined;
    if (code === 'EISDIR')
      throw unreadableLockError(path, 'is a directory, but must be the lock file of the data directory');
    throw cause;
  }
}

export function encodeHolder(holder: Holder): string {
  return `${JSON.stringify(holder)}\n`;
}

/** Returns undefined if the text is not a lock. */
export function decodeHolder(text: string): Holder | undefined {
  try {
    const found = JSON.parse(text) as Holder;
    const { pid, startTime, boot, namespace, host, socket, token, secret, directory } = found;
    const isValid =
      Number.isInteger(pid) &&
      pid > 0 &&
      [startTime, boot, namespace, host, socket, token, secret, directory].every(
        (each) => typeof each === 'string',
      );
    return isValid ? { pid, startTime, boot, namespace, host, socket, token, secret, directory } : undefined;
  } catch {
    return undefined;
  }
}

export function unreadableLockError(path: string, what: string): TidemarkError {
  const shown = join(realpathSync(dirname(path)), basename(path));
  return new TidemarkError(
    'DATA_DIRECTORY_INVALID',
    `The path ${shown} ${what}. If no Tidemark is using the data directory, remove it and start again.`,
  );
}

export function identityOf(directory: string): string {
  const { dev, ino } = statSync(directory, { bigint: true });
  return `${dev}:${ino}`;
}

/**
 * What is known about the process that wrote a lock.
 *
 *   listening     it is running, and its socket accepts connections or is merely busy
 *   unreachable   it is running, but its socket cannot be reached
 *   silent        it cannot be reached, and has not touched the lock for a while: it is dead, or paused
 *   dead          it has certainly exited
 */
export type HolderState = 'listening' | 'unreachable' | 'silent' | 'dead';

/**
 * Finds out whether the process that wrote this lock is alive. If neither its socket nor its pid gives the answer, this
 * waits up to `silenceMs` for the process to touch the lock.
 */
export async function stateOf(
  path: string,
  seen: LockSnapshot,
  holder: Holder,
  silenceMs: number,
): Promise<HolderState> {
  const result = await dial(dirname(path), holder);
  if (typeof result !== 'string') result.destroy();
  if (typeof result !== 'string' || result === 'busy') return 'listening';
  if (isOnThisMachine(holder)) {
    if (result === 'closed') return 'dead';
    // Without its socket, a holder can still be found by its pid, unless it runs in another container.
    if (holder.namespace === thisProcess().namespace) {
      const state = await runStateOf(holder, seen.touchedMs);
      if (state === 'ended') return 'dead';
      if (!isCopied(dirname(path), holder)) {
        if (result === 'unknown') return 'unreachable';
        // The process exists, but did not accept the connection. If it is suspended or still touches the lock, it holds
        // the lock. Otherwise it is exiting, or the holder was a worker thread that has ended.
        const hasEnded = async () => (await runStateOf(holder, seen.touchedMs)) === 'ended';
        const isBusy = state === 'stopped' || (await isTouched(path, seen, silenceMs, hasEnded));
        return isBusy ? 'listening' : 'dead';
      }
    }
  }
  return (await isTouched(path, seen, silenceMs)) ? 'unreachable' : 'silent';
}

/**
 * Whether the holder runs on another machine. A different boot id alone could mean that this machine was rebooted, so
 * the host name must differ too.
 */
export function isElsewhere(holder: Holder): boolean {
  return !isOnThisMachine(holder) && holder.host !== hostname();
}

/**
 * Whether a holder that stopped touching its lock might merely be paused, and could write to this directory again. That
 * is impossible if the machine was rebooted, if the disk was moved here from another machine, or if this directory is a
 * copy. Network file systems are recognized only on Linux.
 */
export function mayResume(directory: string, holder: Holder): boolean {
  if (isOnThisMachine(holder)) return !isCopied(directory, holder);
  const isOnNetwork =
    process.platform === 'linux' && NETWORK_FILE_SYSTEMS.has(statfsSync(directory).type >>> 0);
  return isOnNetwork && isElsewhere(holder);
}

/** Whether the lock file was copied here from another directory. Meaningful only for a holder on this machine. */
export function isCopied(directory: string, holder: Pick<Holder, 'directory'>): boolean {
  return holder.directory !== identityOf(directory);
}

/**
 * Whether the holder was started on this machine since its last boot. It compares boot ids, because containers share
 * the boot id but have their own host names. On systems without a boot id, it compares host names.
 */
function isOnThisMachine({ boot, host }: Holder): boolean {
  return boot === thisProcess().boot && (boot !== '' || host === hostname());
}

/**
 * Waits for the holder to touch its lock file, and returns true if it does. Returns false if the holder ends, if the
 * lock is removed or replaced, or once the last touch is `silenceMs` old.
 */
async function isTouched(
  path: string,
  seen: LockSnapshot,
  silenceMs: number,
  hasEnded = async () => false,
): Promise<boolean> {
  const endMs = nowMs() + silenceMs - (fileSystemMs(path) - seen.touchedMs);
  while (nowMs() < endMs && !(await hasEnded())) {
    await new Promise<void>((wake) => systemClock.scheduleKeepAlive(TOUCH_POLL_MS, wake));
    const next = readLock(path);
    if (next?.text !== seen.text) return false;
    if (next.touchedMs !== seen.touchedMs) return true;
  }
  return false;
}

/** Returns the file system's current time, by creating a file. A file server's clock may differ from this machine's. */
function fileSystemMs(path: string): number {
  const probe = `${path}.${randomBytes(8).toString('hex')}${TEMPORARY_SUFFIX}`;
  const file = openSync(probe, 'wx');
  try {
    return fstatSync(file).ctimeMs;
  } finally {
    closeSync(file);
    rmSync(probe, { force: true });
  }
}

/** A socket on which this process listens to show that it is alive. */
export interface HolderSocket {
  /** A name in the data directory, a path elsewhere, or '' if the process cannot listen. */
  readonly address: string;
  /** Passes future connections to `accept`. Before this is called, connections are closed immediately. */
  serve(accept: (socket: Socket) => void): void;
  /** Sets the socket's file mode to show whether this process holds the lock. hasHolderWithoutLock() reads the mode. */
  mark(isHolder: boolean): void;
  /** Closes the connections too. */
  close(): void;
}

export async function listen(directory: string, token: string): Promise<HolderSocket> {
  const name = `${LOCK_NAME}.${token}${SOCKET_SUFFIX}`;
  const sockets = new Set<Socket>();
  let accept = (socket: Socket): unknown => socket.destroy();
  const serve: HolderSocket['serve'] = (next) => {
    accept = next;
  };
  const onConnection = (socket: Socket): void => {
    sockets.add(socket.once('close', () => sockets.delete(socket)));
    accept(socket);
  };
  // Some file systems do not support sockets. The fallback is the system's temporary directory, where at least the
  // processes that share that directory can reach the socket.
  for (const parent of process.platform === 'win32' ? [PIPES] : [directory, tmpdir()]) {
    const path = join(parent, name);
    if (Buffer.byteLength(dirname(path)) > MAX_SOCKET_DIRECTORY_BYTES) continue;
    const isFile = !isPipe(path);
    const server = await listenAt(isFile ? `${path}${TEMPORARY_SUFFIX}` : path, onConnection).catch(
      () => undefined,
    );
    if (server === undefined) continue;
    // Rename the socket, so that Node.js does not unlink it when the process exits. A socket file that refuses
    // connections proves that its process is dead, whereas a missing file proves nothing.
    if (isFile) renameSync(`${path}${TEMPORARY_SUFFIX}`, path);
    const close = (): void => {
      server.close();
      for (const socket of sockets) socket.destroy();
      try {
        if (isFile) rmSync(path, { force: true });
      } catch {
        // The next holder removes the socket.
      }
    };
    const mark = (isHolder: boolean): void => {
      try {
        if (isFile) chmodSync(path, isHolder ? HOLDER_MODE : PRIVATE_FILE);
      } catch {
        // The socket was deleted, so other processes do not check it.
      }
    };
    return { address: parent === directory ? name : path, serve, mark, close };
  }
  return { address: '', serve, mark: () => undefined, close: () => undefined };
}

/**
 * Whether the lock file was deleted while its holder is still alive. Taking the lock would be unsafe then, because the
 * holder may be paused between checking its lock and writing.
 */
export async function hasHolderWithoutLock(directory: string): Promise<boolean> {
  const isLocked = (): boolean => readLock(join(directory, LOCK_NAME)) !== undefined;
  const isMarked = (name: string): boolean =>
    ((statSync(join(directory, name), { throwIfNoEntry: false })?.mode ?? 0) & 0o777) === HOLDER_MODE;
  if (isLocked()) return false;
  for (const name of readdirSync(directory)) {
    if (!name.startsWith(LOCK_NAME) || !name.endsWith(SOCKET_SUFFIX) || !isMarked(name)) continue;
    const result = await dial(directory, { socket: name, directory: '' });
    if (typeof result !== 'string') result.destroy();
    // Check the lock and the mark again, because the process may have acquired or released the lock during dial(). A
    // socket is marked only while its process holds the lock.
    if ((typeof result !== 'string' || result === 'busy') && !isLocked() && isMarked(name)) return true;
  }
  return false;
}

/** Returns the path at which one incarnation of a holder's broker listens. */
export function brokerSocket(directory: string, holderSocket: string, incarnation: number): string {
  return resolve(directory, `${holderSocket.slice(0, -SOCKET_SUFFIX.length)}.${incarnation}${SOCKET_SUFFIX}`);
}

/**
 * Connects to the holder of a directory's lock. The kernel accepts the connection even if the holder is
 * paused, until the backlog is full ('busy').
 */
export function dial(
  directory: string,
  holder: Pick<Holder, 'socket' | 'directory'>,
): Promise<Socket | Refusal> {
  const path = resolve(directory, holder.socket);
  // In a copied directory, an absolute socket path leads to the holder of the original directory, so do not connect.
  const isCopy = isAbsolute(holder.socket) && isCopied(directory, holder);
  if (holder.socket === '' || isCopy || Buffer.byteLength(path) > MAX_SOCKET_PATH_BYTES)
    return Promise.resolve('unknown');
  return new Promise((resolve) => {
    const socket = connectTo(path).ref();
    socket.once('connect', () => resolve(socket.unref()));
    socket.once('error', (error) => resolve(refusalOf(path, error)));
  });
}
