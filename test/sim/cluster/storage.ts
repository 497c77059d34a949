// The disks of a simulated cluster, which outlive its brokers, and their faults.
import type { Member } from '../../../src/engine/core/raft/index.ts';
import { DataDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import type { DirectoryLayout } from '../../../src/engine/data-directory/directory-layout.ts';
import { createVoterFiles } from '../../../src/engine/data-directory/voter-files.ts';
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import { MemoryDisk } from '../../../src/engine/log/files/memory-disk.ts';
import { type Fault, FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import type { Dice } from '../dice.ts';
import type { Scheduler } from '../scheduler.ts';
import { healedSyncMs, type Plan } from './plan.ts';
import { uuidOf } from './sim-process.ts';
import type { SimThread } from './sim-thread.ts';
import type { Strand } from './strand.ts';
import { type Device, StrandDisk } from './strand-disk.ts';

const CLUSTER_ID = 'simulated';

export type End = 'kill' | 'power loss';

/** The threads that use the disks. */
export interface StorageUsers {
  /** Whether a checker is reading. */
  readonly isInspecting: boolean;
  threadOf(strand: Strand): SimThread | undefined;
  /** Lets other threads run while this one is within a disk call. */
  runOthers(strand: Strand): void;
}

export class Storage implements Device {
  /** Called after each change of a disk, and after each sync. */
  onStep: (() => void) | undefined;
  readonly #plan: Plan;
  readonly #dice: Dice;
  readonly #scheduler: Scheduler;
  readonly #users: StorageUsers;
  /** Maps each broker to its files. */
  readonly #disks = new Map<number, FaultyDisk>();
  /** Maps each broker to the files of its voter, with durability memory. */
  readonly #voterDisks = new Map<number, Disk>();
  readonly #initialVoters: readonly Member[];
  /** Maps each thread to the number of disk calls until it dies. */
  readonly #doomed = new Map<Strand, number>();
  /** Maps each broker to how many times slower its syncs are. */
  readonly #slow = new Map<number, number>();
  #isMade: boolean;
  /** The number of changes at the last step. */
  #changes = 0;
  #isHealed = false;

  constructor(
    plan: Plan,
    dice: Dice,
    scheduler: Scheduler,
    users: StorageUsers,
    disks?: ReadonlyMap<number, FaultyDisk>,
  ) {
    this.#plan = plan;
    this.#dice = dice;
    this.#scheduler = scheduler;
    this.#users = users;
    this.#initialVoters = Array.from({ length: plan.brokers }, (_, n) => ({
      id: n + 1,
      directoryId: uuidOf(-1 - n),
    }));
    for (const id of this.ids) this.wipe(id);
    for (const [id, disk] of disks ?? []) this.#disks.set(id, held(disk));
    this.#isMade = disks !== undefined;
  }

  get ids(): number[] {
    return this.#initialVoters.map(({ id }) => id);
  }

  get isInspecting(): boolean {
    return this.#users.isInspecting;
  }

  diskOf(id: number, strand: Strand): Disk {
    return new StrandDisk(this.#disks.get(id) as FaultyDisk, strand, this);
  }

  async openDirectory(main: Strand): Promise<DataDirectory> {
    const origin = { clusterId: CLUSTER_ID, initialVoters: this.#initialVoters, isBootstrapping: false };
    const isNew = !this.#isMade;
    if (this.#plan.durability === 'memory') {
      for (const { id, directoryId } of this.#initialVoters) {
        const disk = new MemoryDisk();
        await createVoterFiles(disk, directoryId, false);
        this.#voterDisks.set(id, disk);
      }
      this.#isMade = true;
      return new DataDirectory(origin, isNew, undefined, 'memory', this.#voterDisks);
    }
    if (isNew)
      for (const { id, directoryId } of this.#initialVoters)
        await createVoterFiles(this.diskOf(id, main), directoryId, true);
    this.#isMade = true;
    const place: DirectoryLayout = {
      path: '/simulated',
      root: '/simulated',
      lock: {},
      close: async () => undefined,
      isOurs: () => true,
      brokers: () => this.ids,
      rootOf: () => '/simulated',
      disk: (id) => this.diskOf(id, main),
      voterDisk: (id) => this.diskOf(id, main),
      makeLogDir: () => Promise.resolve(),
      wipe: async (id) => this.wipe(id),
    };
    return new DataDirectory(origin, isNew, place, this.#plan.durability);
  }

  touch(strand: Strand): void {
    this.#step(false);
    const left = this.#doomed.get(strand);
    if (left !== undefined) {
      this.#doomed.set(strand, left - 1);
      if (left <= 0) this.#users.threadOf(strand)?.die('it crashed within a disk call');
    }
    if (!strand.isDead) this.#users.runOthers(strand);
  }

  sync(strand: Strand, disk: Disk, path: string, begin: () => Promise<void>): Promise<void> {
    const done = begin();
    const id = this.#users.threadOf(strand)?.id;
    const [least, most] = this.#isHealed ? healedSyncMs : this.#plan.syncMs;
    const slower = id === undefined || this.#isHealed ? 1 : (this.#slow.get(id) ?? 1);
    const delayMs = this.#dice.between(least, most) * slower;
    const describe = (): string => `${strand.name} has synced ${path}`;
    this.#scheduler.schedule(delayMs, 'disk', describe, () => {
      this.#step(false);
      if (disk instanceof FaultyDisk) disk.releaseSyncs(1);
      this.#step(true);
    });
    return new Promise((resolve, reject) => {
      done.then(
        () => strand.run(resolve),
        (error: unknown) => strand.run(() => reject(error)),
      );
    });
  }

  #step(hasSynced: boolean): void {
    if (this.onStep === undefined || !this.#isMade) return;
    const disks = [...this.#disks.values()];
    const changes = disks.reduce((sum, disk) => sum + disk.count('any') - disk.count('sync'), 0);
    if (hasSynced || changes !== this.#changes) this.onStep();
    this.#changes = changes;
  }

  // Faults.

  /** Copies of the disks after a power cut at this moment. */
  crashed(): Map<number, FaultyDisk> {
    return new Map([...this.#disks].map(([id, disk]) => [id, disk.crash()]));
  }

  /** Lets a thread die after so many disk calls. */
  doom(strand: Strand, calls: number): void {
    this.#doomed.set(strand, calls);
  }

  slowDown(id: number, times: number): void {
    this.#slow.set(id, times);
  }

  fail(id: number, fault: Fault): void {
    this.#disks.get(id)?.fail(fault);
  }

  heal(id: number): void {
    this.#disks.get(id)?.heal();
    this.#slow.delete(id);
  }

  /** Ends all disk faults for good. */
  healAll(): void {
    this.#isHealed = true;
    this.#doomed.clear();
    for (const id of this.ids) this.heal(id);
  }

  /** Replaces the directory of a broker that is down by an empty one. */
  wipe(id: number): void {
    this.#disks.set(id, held(new FaultyDisk({ seed: this.#dice.below(1 << 30) })));
  }

  /** Updates the disks after a kill or power loss of the whole process. */
  endProcess(end: End): void {
    this.#doomed.clear();
    for (const [id, disk] of this.#disks)
      this.#disks.set(id, held(end === 'kill' ? disk.kill() : disk.crash()));
  }
}

function held(disk: FaultyDisk): FaultyDisk {
  disk.holdSyncs();
  return disk;
}
