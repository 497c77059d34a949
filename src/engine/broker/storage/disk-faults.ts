// Faults that `cluster.faults.disk()` injects into a broker's disk: slow, full, or failing.
import type { Buffer } from 'node:buffer';
import { Sleeper } from '../../../../native-free/sharedarraybuffer-utils/index.ts';
import { SLOW_DISK_MS } from '../../common/limits.ts';
import type { DiskCondition } from '../../common/status-types.ts';
import { type Disk, DiskError, type DiskFile } from '../../log/files/disk.ts';
import type { Clock } from '../../platform/ports.ts';
import { pause } from '../../platform/timers.ts';

/** The current condition of a disk, shared by the disk and its open files. */
interface InjectedDiskFault {
  condition: DiskCondition;
  readonly clock: Clock;
}

const injectedFaults = new WeakMap<Disk, InjectedDiskFault>();
const sleeper = new Sleeper(new Int32Array(new SharedArrayBuffer(4)), 0);

/**
 * Sets the disk's condition. The first call patches the disk's methods, so that disks without injected faults have no
 * overhead. Files that were open before the first call are not affected, so the caller has to reopen them.
 */
export function injectDiskFault(disk: Disk, clock: Clock, condition: DiskCondition): void {
  const before = injectedFaults.get(disk);
  if (before !== undefined) {
    before.condition = condition;
    return;
  }
  const state: InjectedDiskFault = { clock, condition };
  injectedFaults.set(disk, state);
  const open = disk.open.bind(disk);
  const list = disk.list.bind(disk);
  const makeDirectory = disk.makeDirectory.bind(disk);
  const rename = disk.rename.bind(disk);
  const remove = disk.remove.bind(disk);
  const syncDirectory = disk.syncDirectory.bind(disk);
  const openFile: Disk['open'] = (path, mode) => {
    if (state.condition !== 'full' || mode !== 'create') return open(path, mode);
    try {
      return open(path);
    } catch (error) {
      // A full disk cannot create files.
      const isNew = error instanceof DiskError && error.code === 'ENOENT';
      throw isNew ? new DiskError('open', disk.locate(path), 'ENOSPC') : error;
    }
  };
  disk.open = (path, mode) => {
    applyFault(state, 'open', disk.locate(path));
    return new FaultyFile(openFile(path, mode), state, disk);
  };
  disk.list = (directory) => {
    applyFault(state, 'list', disk.locate(directory));
    return list(directory);
  };
  disk.makeDirectory = (path) => {
    applyFault(state, 'make directory', disk.locate(path));
    if (state.condition === 'full') throw new DiskError('make directory', disk.locate(path), 'ENOSPC');
    makeDirectory(path);
  };
  disk.rename = (from, to) => {
    applyFault(state, 'rename', disk.locate(from));
    rename(from, to);
  };
  disk.remove = (path) => {
    applyFault(state, 'remove', disk.locate(path));
    remove(path);
  };
  disk.syncDirectory = async (path) => {
    await applyFaultAsync(state, 'sync directory', disk.locate(path));
    await syncDirectory(path);
  };
}

/**
 * Applies the condition to an operation. `slow` blocks the thread, as the operating system does while its
 * page cache is full of dirty pages.
 */
function applyFault({ condition }: InjectedDiskFault, operation: string, location: string): void {
  if (condition === 'failing') throw new DiskError(operation, location, 'EIO');
  if (condition === 'slow') sleeper.sleepSync(() => false, SLOW_DISK_MS);
}

async function applyFaultAsync(
  { condition, clock }: InjectedDiskFault,
  operation: string,
  location: string,
): Promise<void> {
  if (condition === 'failing') throw new DiskError(operation, location, 'EIO');
  if (condition === 'slow') await pause(clock, SLOW_DISK_MS);
}

class FaultyFile implements DiskFile {
  readonly #file: DiskFile;
  readonly #state: InjectedDiskFault;
  readonly #disk: Disk;

  constructor(file: DiskFile, state: InjectedDiskFault, disk: Disk) {
    this.#file = file;
    this.#state = state;
    this.#disk = disk;
  }

  get path(): string {
    return this.#file.path;
  }

  get size(): number {
    return this.#file.size;
  }

  expect(bytes: number): void {
    this.#file.expect?.(bytes);
  }

  write(position: number, pieces: readonly Uint8Array[]): void {
    this.#applyFault('write');
    let end = position;
    for (const piece of pieces) end += piece.length;
    this.#requireSpace('write', end);
    this.#file.write(position, pieces);
  }

  read(position: number, length: number): Buffer {
    this.#applyFault('read');
    return this.#file.read(position, length);
  }

  async readAhead(position: number, length: number): Promise<void> {
    await this.#file.readAhead?.(position, length);
  }

  truncate(size: number): void {
    this.#applyFault('truncate');
    this.#requireSpace('truncate', size);
    this.#file.truncate(size);
  }

  async sync(): Promise<void> {
    // Start the real sync before the delay, so that it does not cover data that is written during the delay.
    const synced = this.#file.sync();
    await Promise.all([synced, applyFaultAsync(this.#state, 'sync', this.#disk.locate(this.path))]);
  }

  close(): void {
    this.#file.close();
  }

  #applyFault(operation: string): void {
    applyFault(this.#state, operation, this.#disk.locate(this.path));
  }

  /** On a full disk a file may be overwritten, but not grow. */
  #requireSpace(operation: string, end: number): void {
    if (this.#state.condition === 'full' && end > this.size)
      throw new DiskError(operation, this.#disk.locate(this.path), 'ENOSPC');
  }
}
