import { Buffer } from 'node:buffer';
import { copyBytes } from '../batch/record-batch.ts';
import { type Disk, DiskError, type DiskFile, type OpenMode, requireInside } from './disk.ts';
import { nameOf } from './file-names.ts';

/** The size of a file's first buffer. Most of a partition's files hold a few dozen bytes. */
const INITIAL_FILE_BYTES = 1024;

/**
 * How many freed buffers of each size are kept. Memory that is mapped already is several times cheaper than
 * new memory.
 */
const MAX_POOLED_PER_SIZE = 8;

/**
 * A reused buffer may be this many times larger than requested: files that have started to grow usually keep
 * growing.
 */
const MAX_OVERSIZE_FACTOR = 4;

const NOTHING = Buffer.alloc(0);
const DONE = Promise.resolve();

class FreeBuffers {
  readonly #free = new Map<number, Buffer[]>();

  /** Returns a buffer that is not zeroed. `bytes` is a power of two. */
  acquire(bytes: number, path: string): Buffer {
    for (let size = bytes; size <= MAX_OVERSIZE_FACTOR * bytes; size *= 2) {
      const kept = this.#free.get(size)?.pop();
      if (kept !== undefined) return kept;
    }
    try {
      return Buffer.allocUnsafeSlow(bytes);
    } catch (cause) {
      throw new DiskError('extend', path, 'ENOMEM', cause);
    }
  }

  release(buffer: Buffer): void {
    const kept = this.#free.get(buffer.length);
    if (kept === undefined) this.#free.set(buffer.length, [buffer]);
    else if (kept.length < MAX_POOLED_PER_SIZE) kept.push(buffer);
  }
}

abstract class DiskNode {
  name: string;
  /** Undefined only for the root. A removed node keeps its parent, so that messages still have its path. */
  parent: DirectoryNode | undefined;

  constructor(name: string, parent: DirectoryNode | undefined) {
    this.name = name;
    this.parent = parent;
  }

  get path(): string {
    const parentPath = this.parent?.path ?? '';
    return parentPath === '' ? this.name : `${parentPath}/${this.name}`;
  }

  abstract removed(): void;
}

class DirectoryNode extends DiskNode {
  readonly entries = new Map<string, DiskNode>();

  removed(): void {
    for (const entry of this.entries.values()) entry.removed();
    this.entries.clear();
  }
}

class FileNode extends DiskNode {
  readonly #pool: FreeBuffers;
  bytes: Buffer = NOTHING;
  /** The file's size. Beyond it, `bytes` holds garbage. */
  size = 0;
  handles = 0;
  /** The size that the file is expected to reach. It is allocated up front, because growing copies the whole file. */
  expectedBytes = 0;
  #isRemoved = false;

  constructor(name: string, parent: DirectoryNode, pool: FreeBuffers) {
    super(name, parent);
    this.#pool = pool;
  }

  /** Grows the buffer to `end` bytes, and fills the gap between the file's end and `from` with zeros. */
  ensureCapacity(from: number, end: number): void {
    if (end > this.bytes.length) {
      const larger = this.#allocate(end);
      this.bytes.copy(larger, 0, 0, this.size);
      if (this.bytes.length > 0) this.#pool.release(this.bytes);
      this.bytes = larger;
    }
    if (from > this.size) this.bytes.fill(0, this.size, from);
  }

  /** Returns a buffer of the expected size or, if there is no memory for that, of at least `end` bytes. */
  #allocate(end: number): Buffer {
    let capacity = Math.max(INITIAL_FILE_BYTES, this.bytes.length);
    while (capacity < end) capacity *= 2;
    let expected = capacity;
    while (expected < this.expectedBytes) expected *= 2;
    try {
      return this.#pool.acquire(expected, this.path);
    } catch (error) {
      if (expected === capacity) throw error;
      this.expectedBytes = 0;
      return this.#pool.acquire(capacity, this.path);
    }
  }

  removed(): void {
    this.#isRemoved = true;
    this.#freeIfUnused();
  }

  closed(): void {
    this.handles -= 1;
    this.#freeIfUnused();
  }

  /**
   * Frees the buffer of a file that is removed and closed. A removed file that is still open stays usable, as
   * on a real disk.
   */
  #freeIfUnused(): void {
    if (!this.#isRemoved || this.handles > 0 || this.bytes.length === 0) return;
    this.#pool.release(this.bytes);
    this.bytes = NOTHING;
    this.size = 0;
  }
}

class MemoryFile implements DiskFile {
  readonly #node: FileNode;
  #isOpen = true;

  constructor(node: FileNode) {
    this.#node = node;
    node.handles += 1;
  }

  get path(): string {
    return this.#node.path;
  }

  get size(): number {
    return this.#node.size;
  }

  write(position: number, pieces: readonly Uint8Array[]): void {
    const node = this.#checked(position);
    let end = position;
    for (const piece of pieces) end += piece.length;
    if (end === position) return;
    if (end > node.bytes.length || position > node.size) node.ensureCapacity(position, end);
    let at = position;
    for (const piece of pieces) {
      if (piece.length > 0) copyBytes(node.bytes, at, piece);
      at += piece.length;
    }
    if (end > node.size) node.size = end;
  }

  read(position: number, length: number): Buffer {
    const { bytes, size } = this.#checked(position);
    return bytes.subarray(Math.min(position, size), Math.min(position + length, size));
  }

  expect(bytes: number): void {
    this.#node.expectedBytes = bytes;
  }

  truncate(size: number): void {
    const node = this.#checked(size);
    if (size > node.size) node.ensureCapacity(size, size);
    node.size = size;
  }

  sync(): Promise<void> {
    this.#checked(0);
    return DONE;
  }

  close(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.#node.closed();
  }

  #checked(position: number): FileNode {
    if (!this.#isOpen) throw new Error(`${this.#node.path} is used after it was closed`);
    if (!(position >= 0)) throw new Error(`${this.#node.path} has no position ${position}`);
    return this.#node;
  }
}

/**
 * The disk for durability `memory`: files are buffers, and reads return views of them. One thread owns it.
 */
export class MemoryDisk implements Disk {
  readonly isVolatile = true;
  readonly isPersistent = false;
  readonly #root = new DirectoryNode('', undefined);
  readonly #pool = new FreeBuffers();

  open(path: string, mode?: OpenMode): DiskFile {
    requireInside(path);
    const { directory, name } = this.#resolve('open', path);
    let node = name === '' ? this.#root : directory.entries.get(name);
    if (node === undefined) {
      if (mode !== 'create') throw new DiskError('open', path, 'ENOENT');
      node = new FileNode(name, directory, this.#pool);
      directory.entries.set(name, node);
    }
    if (!(node instanceof FileNode)) throw new DiskError('open', path, 'EISDIR');
    return new MemoryFile(node);
  }

  list(directory: string): string[] {
    requireInside(directory);
    const names: string[] = [];
    for (const [name, node] of this.#directory('list', directory).entries)
      names.push(node instanceof DirectoryNode ? `${name}/` : name);
    return names.sort();
  }

  makeDirectory(path: string): void {
    requireInside(path);
    let directory = this.#root;
    for (const name of path === '' ? [] : path.split('/')) {
      const node = directory.entries.get(name) ?? new DirectoryNode(name, directory);
      if (!(node instanceof DirectoryNode)) throw new DiskError('make directory', path, 'EEXIST');
      directory.entries.set(name, node);
      directory = node;
    }
  }

  rename(from: string, to: string): void {
    requireInside(from);
    requireInside(to);
    const source = this.#resolve('rename', from);
    const target = this.#resolve('rename', to);
    const node = source.directory.entries.get(source.name);
    if (node === undefined) throw new DiskError('rename', from, 'ENOENT');
    const before = target.directory.entries.get(target.name);
    if (before === node) return;
    if (`${to}/`.startsWith(`${from}/`)) throw new DiskError('rename', from, 'EINVAL');
    if (node instanceof DirectoryNode) {
      if (before instanceof FileNode) throw new DiskError('rename', to, 'ENOTDIR');
      if (before instanceof DirectoryNode && before.entries.size > 0)
        throw new DiskError('rename', to, 'ENOTEMPTY');
    } else if (before instanceof DirectoryNode) throw new DiskError('rename', to, 'EISDIR');
    before?.removed();
    source.directory.entries.delete(source.name);
    target.directory.entries.set(target.name, node);
    node.name = target.name;
    node.parent = target.directory;
  }

  remove(path: string): void {
    requireInside(path);
    if (path === '') throw new Error('a disk cannot remove its own directory');
    const parent = this.#find(path.split('/').slice(0, -1));
    const name = nameOf(path);
    if (!(parent instanceof DirectoryNode)) return;
    parent.entries.get(name)?.removed();
    parent.entries.delete(name);
  }

  async syncDirectory(path: string): Promise<void> {
    requireInside(path);
    this.#directory('sync directory', path);
  }

  locate(path: string): string {
    return `memory:${path}`;
  }

  #find(names: readonly string[]): DiskNode | undefined {
    let node: DiskNode | undefined = this.#root;
    for (const name of names) {
      if (!(node instanceof DirectoryNode)) return node;
      node = node.entries.get(name);
    }
    return node;
  }

  #directory(operation: string, path: string, names = path.split('/')): DirectoryNode {
    const node = path === '' ? this.#root : this.#find(names);
    if (node === undefined) throw new DiskError(operation, path, 'ENOENT');
    if (!(node instanceof DirectoryNode)) throw new DiskError(operation, path, 'ENOTDIR');
    return node;
  }

  #resolve(operation: string, path: string): { directory: DirectoryNode; name: string } {
    const names = path.split('/');
    const name = names.pop() as string;
    return { directory: this.#directory(operation, path, names), name };
  }
}
