import type { Disk, DiskFile, OpenMode } from '../../../src/engine/log/files/disk.ts';
import { Killed, type Strand } from './strand.ts';

/** What happens during disk calls. */
export interface Device {
  /** Called before each disk call. Other threads may run, and the caller may die. */
  touch(strand: Strand): void;
  /** Called before a call that needs a file descriptor. Throws if the process has none. */
  requireDescriptor(operation: string, path: string): void;
  /** Whether a checker is reading, which has no side effects. */
  readonly isInspecting: boolean;
  /** Begins a sync, which ends after the time that the device takes. */
  sync(strand: Strand, disk: Disk, path: string, begin: () => Promise<void>): Promise<void>;
}

/** A disk as one thread uses it. A dead thread cannot use it any more. */
export class StrandDisk implements Disk {
  readonly #disk: Disk;
  readonly #strand: Strand;
  readonly #device: Device;

  constructor(disk: Disk, strand: Strand, device: Device) {
    this.#disk = disk;
    this.#strand = strand;
    this.#device = device;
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
    return new StrandFile(
      file,
      (act) => this.#do(act),
      () => this.#sync(file.path, () => file.sync()),
    );
  }

  list(directory: string): string[] {
    this.#requireDescriptor('list', directory);
    return this.#do(() => this.#disk.list(directory));
  }

  makeDirectory(path: string): void {
    this.#do(() => this.#disk.makeDirectory(path));
  }

  rename(from: string, to: string): void {
    this.#do(() => this.#disk.rename(from, to));
  }

  remove(path: string): void {
    this.#do(() => this.#disk.remove(path));
  }

  syncDirectory(path: string): Promise<void> {
    try {
      this.#requireDescriptor('sync directory', path);
    } catch (error) {
      return Promise.reject(error);
    }
    return this.#sync(path, () => this.#disk.syncDirectory(path));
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
    return act();
  }

  #sync(path: string, begin: () => Promise<void>): Promise<void> {
    if (this.#strand.isDead) return Promise.reject(new Killed());
    return this.#device.sync(this.#strand, this.#disk, path, begin);
  }
}

class StrandFile implements DiskFile {
  readonly #file: DiskFile;
  readonly #do: <T>(act: () => T) => T;
  readonly sync: () => Promise<void>;

  constructor(file: DiskFile, perform: <T>(act: () => T) => T, sync: () => Promise<void>) {
    this.#file = file;
    this.#do = perform;
    this.sync = sync;
  }

  get path(): string {
    return this.#file.path;
  }

  get size(): number {
    return this.#file.size;
  }

  write(position: number, pieces: readonly Uint8Array[]): void {
    this.#do(() => this.#file.write(position, pieces));
  }

  read(position: number, length: number): Buffer {
    return this.#do(() => this.#file.read(position, length));
  }

  truncate(size: number): void {
    this.#do(() => this.#file.truncate(size));
  }

  close(): void {
    this.#file.close();
  }
}
