import { closeSync, constants, existsSync, openSync, statSync } from 'node:fs';

/**
 * A directory that stays the same one while it is open, whatever becomes of its path: it may be moved, and a
 * volume may be mounted over it. Only Linux can do this. Elsewhere, and for a directory that is missing, the
 * path leads to its files.
 */
export class OpenDirectory {
  readonly path: string;
  /** A path that leads to the directory's files. It is valid in all threads of this process. */
  readonly root: string;
  readonly #descriptor: number | undefined;

  constructor(path: string) {
    this.path = path;
    this.#descriptor = open(path);
    const root = `/proc/self/fd/${this.#descriptor}`;
    // Some sandboxes have no /proc.
    this.root = existsSync(root) ? root : path;
  }

  /** Closes the directory. The root must not be used any more, because it may lead to another directory. */
  close(): void {
    if (this.#descriptor !== undefined) closeSync(this.#descriptor);
  }
}

function open(path: string): number | undefined {
  if (process.platform !== 'linux') return undefined;
  try {
    return openSync(path, constants.O_RDONLY | constants.O_DIRECTORY);
  } catch {
    // The users of the directory will find out why.
    return undefined;
  }
}

/** Whether the path still leads to the directory with this root. */
export function leadsTo(path: string, root: string): boolean {
  try {
    const [one, other] = [statSync(path), statSync(root)];
    return one.ino === other.ino && one.dev === other.dev;
  } catch {
    return false;
  }
}
