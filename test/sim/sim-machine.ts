import { MetadataMachine, type PublishedImage } from '../../src/engine/coordinator/metadata/controller.ts';
import type { StateMachine } from '../../src/engine/coordinator/metadata/voter.ts';
import type { MetadataImage } from '../../src/engine/core/metadata/image.ts';
import type { RaftEntry, Snapshot } from '../../src/engine/core/raft/index.ts';

export interface MachineEvents {
  readonly applied: (entry: RaftEntry) => void;
  readonly installed: (snapshot: Snapshot) => void;
  readonly compacted: (index: number, data: Uint8Array) => void;
}

/** The metadata machine of the product. It reports what it applies. */
export class SimMachine implements StateMachine {
  readonly #machine: MetadataMachine;
  readonly #events: MachineEvents;
  /** The last entry that it has applied. */
  index = 0;

  constructor(published: PublishedImage, events: MachineEvents) {
    this.#machine = new MetadataMachine(published);
    this.#events = events;
  }

  get image(): MetadataImage {
    return this.#machine.image;
  }

  apply(entry: RaftEntry): void {
    this.#events.applied(entry);
    this.#machine.apply(entry);
    this.index = entry.index;
  }

  install(snapshot: Snapshot): void {
    this.#events.installed(snapshot);
    this.#machine.install(snapshot);
    this.index = snapshot.index;
  }

  snapshot(): Uint8Array {
    const data = this.#machine.snapshot();
    this.#events.compacted(this.index, data);
    return data;
  }
}
