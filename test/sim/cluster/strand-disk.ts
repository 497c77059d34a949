import type { Disk, DiskFile, OpenMode } from '../../../src/engine/log/files/disk.ts';
import { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import type { PieceMeter } from './piece-meter.ts';
import { Killed, type Strand } from './strand.ts';

export interface DiskRead {
  readonly strand: Strand;
  readonly path: string;
  readonly position: number;
  readonly length: number;
  readonly isAhead: boolean;
}

/** What happens during disk calls. */
export interface Device {
  /** Called before each disk call. Other threads may run, and the caller may die. */
  touch(strand: Strand): void;
  /** Called before a call that needs a file descriptor. Throws if the process has none. */
  requireDescriptor(operation: string, path: string): void;
  /** Whether a checker is reading, which has no side effects. */
  readonly isInspecting: boolean;
  /** Returns what counts this thread's work, if anything does. */
  meterOf(strand: Strand): PieceMeter | undefined;
  /** Whether brokers take the disk's reads to be slow, and so read ahead. */
  readonly isCold: boolean;
  /** Called for each read, and when a read ahead has ended. */
  onRead: ((read: DiskRead) => void) | undefined;
  /** Resolves after the time that a call on an I/O thread takes, unless the calling thread has died. */
  runAside(strand: Strand, what: string): Promise<void>;
  /** Begins a sync of so many bytes, which ends after the time that the device takes. */
  sync(strand: Strand, disk: Disk, path: string, bytes: number, begin: () => Promise<void>): Promise<void>;
}

/** A disk as one thread uses it. A dead thread cannot use it any more. */
export class StrandDisk implements Disk {
  readonly removeInBackground?: (path: string) => Promise<void>;
  readonly #disk: Disk;
  readonly #strand: Strand;
  readonly #device: Device;

  constructor(disk: Disk, strand: Strand, device: Device) {
    this.#disk = disk;
    this.#strand = strand;
    this.#device = device;
    if (disk.isVolatile) return;
    this.removeInBackground = async (path) => {
      await device.runAside(strand, `has removed ${path}`);
      disk.remove(path);
    };
  }

  get isVolatile(): boolean {
    return this.#disk.isVolatile;
  }

  get isPersistent(): boolean {
    return this.#disk.isPersistent;
  }

  open(path: string, mode?: OpenMode): DiskFile {
    this.#requireDescriptor('open', path);
    const file = this.#do(() => this.#disk.open(path, mode));
    const strand = this.#strand;
    let syncedSize = file.size;
    return new StrandFile(file, {
      write: (position, pieces) => this.#do(() => file.write(position, pieces)),
      read: (position, length) => {
        const bytes = this.#do(() => file.read(position, length));
        this.#meter?.add(this.#strand, 'readBytes', bytes.length);
        this.#device.onRead?.({ strand, path: file.path, position, length: bytes.length, isAhead: false });
        return bytes;
      },
      readAhead: async (position, length) => {
        await this.#device.runAside(strand, `has read ${file.path} ahead`);
        this.#device.onRead?.({ strand, path: file.path, position, length, isAhead: true });
      },
      truncate: (size) => this.#free(() => file.truncate(size)),
      sync: () => {
        const bytes = Math.max(0, file.size - syncedSize);
        syncedSize = file.size;
        return this.#sync(file.path, bytes, () => file.sync());
      },
    });
  }

  isCold(): boolean {
    return this.#device.isCold && !this.isVolatile;
  }

  list(directory: string): string[] {
    this.#requireDescriptor('list', directory);
    return this.#do(() => this.#disk.list(directory));
  }

  makeDirectory(path: string): void {
    this.#do(() => this.#disk.makeDirectory(path));
  }

  rename(from: string, to: string): void {
    this.#free(() => this.#disk.rename(from, to));
  }

  remove(path: string): void {
    this.#free(() => this.#disk.remove(path));
  }

  link(from: string, to: string): void {
    this.#do(() => this.#disk.link?.(from, to));
  }

  syncDirectory(path: string): Promise<void> {
    try {
      this.#requireDescriptor('sync directory', path);
    } catch (error) {
      return Promise.reject(error);
    }
    return this.#sync(path, 0, () => this.#disk.syncDirectory(path));
  }

  locate(path: string): string {
    return this.#disk.locate(path);
  }

  #requireDescriptor(operation: string, path: string): void {
    if (!this.isVolatile && !this.#strand.isDead) this.#device.requireDescriptor(operation, path);
  }

  #do<T>(act: () => T): T {
    if (this.#device.isInspecting) return act();
    if (this.#strand.isDead) throw new Killed();
    this.#device.touch(this.#strand);
    if (this.#strand.isDead) throw new Killed();
    this.#meter?.add(this.#strand, 'calls', 1);
    return act();
  }

  /** Makes a call that may free the bytes of files. */
  #free(act: () => void): void {
    const disk = this.#disk;
    const meter = this.#meter;
    this.#do(() => {
      if (meter === undefined || !(disk instanceof FaultyDisk)) return act();
      const before = disk.freedBytes;
      act();
      meter.add(this.#strand, 'freedBytes', disk.freedBytes - before);
    });
  }

  get #meter(): PieceMeter | undefined {
    return this.#device.meterOf(this.#strand);
  }

  #sync(path: string, bytes: number, begin: () => Promise<void>): Promise<void> {
    if (this.#strand.isDead) return Promise.reject(new Killed());
    return this.#device.sync(this.#strand, this.#disk, path, bytes, begin);
  }
}

type FileCalls = Required<Pick<DiskFile, 'write' | 'read' | 'readAhead' | 'truncate' | 'sync'>>;

class StrandFile implements DiskFile {
  readonly write: DiskFile['write'];
  readonly read: DiskFile['read'];
  readonly readAhead: FileCalls['readAhead'];
  readonly truncate: DiskFile['truncate'];
  readonly sync: DiskFile['sync'];
  readonly #file: DiskFile;

  constructor(file: DiskFile, calls: FileCalls) {
    this.#file = file;
    this.write = calls.write;
    this.read = calls.read;
    this.readAhead = calls.readAhead;
    this.truncate = calls.truncate;
    this.sync = calls.sync;
  }

  get path(): string {
    return this.#file.path;
  }

  get size(): number {
    return this.#file.size;
  }

  close(): void {
    this.#file.close();
  }
}
