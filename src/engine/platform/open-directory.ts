import { closeSync, constants, openSync, statSync } from 'node:fs';

/**
 * A handle that keeps referring to the same directory, even if the directory is moved or a volume is mounted over its
 * path. This works only on Linux. On other systems, and if the directory is missing, `root` is simply the path.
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
    // Some sandboxes have no /proc, or may not read it. Comparing the root with itself fails there.
    this.root = isSameDirectory(root, root) ? root : path;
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
    // Later file operations report the error.
    return undefined;
  }
}

/** Whether both paths exist and lead to the same directory. */
export function isSameDirectory(path: string, otherPath: string): boolean {
  try {
    const [one, other] = [statSync(path), statSync(otherPath)];
    return one.ino === other.ino && one.dev === other.dev;
  } catch {
    return false;
  }
}
