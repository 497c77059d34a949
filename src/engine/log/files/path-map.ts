/**
 * Maps paths to open files. A rename or a removal has to find the open files that it affects. There may be thousands of
 * open files, so the lookup scans them only for a directory that is known to contain some.
 */
export class PathMap<File extends { readonly path: string }> {
  readonly #byPath = new Map<string, File>();
  /** Maps a directory to the number of files below it. */
  readonly #below = new Map<string, number>();

  get size(): number {
    return this.#byPath.size;
  }

  get(path: string): File | undefined {
    return this.#byPath.get(path);
  }

  add(file: File): void {
    this.#byPath.set(file.path, file);
    this.#count(file.path, 1);
  }

  delete(file: File): void {
    if (this.#byPath.get(file.path) !== file) return;
    this.#byPath.delete(file.path);
    this.#count(file.path, -1);
  }

  /** Returns the file with this path, or all files below this directory. */
  under(path: string): readonly File[] {
    const file = this.#byPath.get(path);
    if (file !== undefined) return [file];
    if (!this.#below.has(path)) return [];
    return [...this.#byPath.values()].filter((other) => other.path.startsWith(`${path}/`));
  }

  #count(path: string, change: number): void {
    for (let end = path.lastIndexOf('/'); end > 0; end = path.lastIndexOf('/', end - 1)) {
      const directory = path.slice(0, end);
      const count = (this.#below.get(directory) ?? 0) + change;
      if (count === 0) this.#below.delete(directory);
      else this.#below.set(directory, count);
    }
  }
}
