import type { Voter, VoterStore } from '../../src/engine/coordinator/metadata/voter.ts';
import type { Member, Persist } from '../../src/engine/core/raft/index.ts';
import type { QuorumState } from '../../src/engine/log/quorum-store.ts';
import { FaultyDisk } from '../engine/log/files/faulty-disk.ts';
import { DurableModel } from './durable-model.ts';
import type { NodeView } from './observer.ts';
import type { SimDisk } from './sim-disk.ts';
import type { SimMachine } from './sim-machine.ts';
import type { SimProcess } from './sim-process.ts';

/** A broker with a voter. It may die, return, and lose its directory. */
export class SimNode implements NodeView {
  readonly id: number;
  member: Member;
  state: 'down' | 'opening' | 'up' = 'down';
  durable = new DurableModel();
  /** Its files while it is down. */
  disk: FaultyDisk;
  /** Its files while it runs. */
  simDisk: SimDisk | undefined;
  process: SimProcess | undefined;
  machine: SimMachine | undefined;
  /** Changes with every start and end, so that callbacks of earlier incarnations can be ignored. */
  incarnation = 0;
  #generation = 0;

  constructor(id: number, diskSeed: number) {
    this.id = id;
    this.disk = new FaultyDisk({ seed: diskSeed });
    this.member = this.#nextMember();
  }

  get voter(): Voter | undefined {
    return this.state === 'up' ? this.process?.quorum.voter(this.id) : undefined;
  }

  /** Replaces the directory by an empty one. */
  loseDirectory(diskSeed: number): void {
    this.disk = new FaultyDisk({ seed: diskSeed });
    this.durable = new DurableModel();
    this.member = this.#nextMember();
  }

  #nextMember(): Member {
    const letter = String.fromCharCode('A'.charCodeAt(0) + this.#generation);
    this.#generation += 1;
    return { id: this.id, directoryId: `directory-${this.id}-${letter.padStart(10, '-')}` };
  }
}

/** A voter's store that also records in a model what was persisted. */
export class ObservedStore implements VoterStore {
  readonly #store: VoterStore;
  readonly #model: DurableModel;
  readonly #persisted: (persist: Persist) => void;

  constructor(store: VoterStore, model: DurableModel, persisted: (persist: Persist) => void) {
    this.#store = store;
    this.#model = model;
    this.#persisted = persisted;
  }

  get state(): QuorumState {
    return this.#store.state;
  }

  async persist(persist: Persist): Promise<void> {
    this.#model.begin(persist);
    await this.#store.persist(persist);
    this.#model.settle();
    this.#persisted(persist);
  }

  async checkpoint(): Promise<boolean> {
    return this.#store.checkpoint?.() ?? true;
  }

  close(): Promise<void> {
    return this.#store.close();
  }

  release(): void {
    this.#store.release();
  }
}
