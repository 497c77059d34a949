// A quorum with memory disks, a clock that tests move by hand, and machines that collect the committed
// entries.

import {
  Quorum,
  type QuorumClock,
  type QuorumSetup,
} from '../../../../src/engine/coordinator/metadata/quorum.ts';
import type { StateMachine, VoterStore } from '../../../../src/engine/coordinator/metadata/voter.ts';
import type { Member, RaftEntry, Snapshot } from '../../../../src/engine/core/raft/index.ts';
import type { Disk } from '../../../../src/engine/log/files/disk.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { QuorumStore } from '../../../../src/engine/log/quorum-store.ts';
import { seededRandom } from '../../log/seeded-random.ts';

/** A clock that moves only when a test says so, and runs due timers in order. */
export class TestClock implements QuorumClock {
  #nowMs = 0;
  #due: { atMs: number; callback: () => void }[] = [];

  nowMs(): number {
    return this.#nowMs;
  }

  schedule(delayMs: number, callback: () => void): () => void {
    const entry = { atMs: this.#nowMs + delayMs, callback };
    this.#due.push(entry);
    return () => {
      this.#due = this.#due.filter((other) => other !== entry);
    };
  }

  yieldToEventLoop = settled;

  /** Moves the clock, and lets all promises settle at each moment at which a timer fires. */
  async advance(durationMs: number): Promise<void> {
    const endMs = this.#nowMs + durationMs;
    for (;;) {
      await settled();
      const next = this.#due.reduce((least, { atMs }) => Math.min(least, atMs), Number.POSITIVE_INFINITY);
      if (next > endMs) break;
      this.#nowMs = Math.max(this.#nowMs, next);
      const due = this.#due.filter(({ atMs }) => atMs <= this.#nowMs);
      this.#due = this.#due.filter(({ atMs }) => atMs > this.#nowMs);
      for (const { callback } of due) callback();
    }
    this.#nowMs = endMs;
  }

  /** Blocks the thread: timers that were due meanwhile fire late. */
  stall(durationMs: number): void {
    this.#nowMs += durationMs;
  }
}

/** Settles all promises that do not need time to pass. */
export function settled(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/** The texts of all data entries, in order. */
export class TestMachine implements StateMachine {
  texts: string[] = [];

  apply({ kind, data }: RaftEntry): void {
    if (kind === 'data') this.texts.push(Buffer.from(data).toString());
  }

  install({ data }: Snapshot): void {
    this.texts = JSON.parse(Buffer.from(data).toString());
  }

  snapshot(): Uint8Array {
    return Buffer.from(JSON.stringify(this.texts));
  }
}

export class TestQuorum {
  readonly clock = new TestClock();
  readonly disks = new Map<number, Disk>();
  readonly failures: { id: number; cause: unknown }[] = [];
  readonly quorum: Quorum<TestMachine>;
  readonly #machines = new Map<number, TestMachine>();
  readonly #voters: readonly Member[];
  isLinked = (_from: number, _to: number): boolean => true;

  constructor(size: number, setup: Partial<QuorumSetup> = {}) {
    this.#voters = Array.from({ length: size }, (_, n) => this.member(n + 1));
    const draw = seededRandom(7);
    this.quorum = new Quorum<TestMachine>({
      clock: this.clock,
      random: () => draw(1 << 20) / (1 << 20),
      bootstrap: { voters: this.#voters },
      isLinked: (from, to) => this.isLinked(from, to),
      onFailure: ({ id }, cause) => this.failures.push({ id, cause }),
      ...setup,
    });
  }

  member(id: number, incarnation = 1): Member {
    return { id, directoryId: `directory-${id}-${incarnation}` };
  }

  async startAll(): Promise<this> {
    for (const member of this.#voters) await this.start(member);
    this.quorum.elect();
    await this.clock.advance(2_000);
    return this;
  }

  async start(member: Member): Promise<void> {
    const disk = this.disks.get(member.id) ?? new MemoryDisk();
    this.disks.set(member.id, disk);
    this.startWith(member, await openStore(disk, member));
  }

  startWith(member: Member, store: VoterStore): void {
    const machine = new TestMachine();
    this.quorum.start({ member, store, machine });
    this.#machines.set(member.id, machine);
  }

  get leaderId(): number | undefined {
    return this.quorum.leader?.voter.self.id;
  }

  propose(text: string, limitMs = 5_000): Promise<unknown> {
    return this.quorum.request(limitMs, (leader) => leader.propose(Buffer.from(text)));
  }

  texts(id: number): string[] {
    return this.quorum.voter(id) === undefined ? [] : (this.#machines.get(id)?.texts ?? []);
  }
}

export function openStore(disk: Disk, self: Member, mayLoseUrgent = false): Promise<QuorumStore> {
  const settings = { clusterId: 'test', self, isDurable: true, wallClockMs: () => 0 };
  return QuorumStore.open(disk, { ...settings, mayLoseUrgent });
}
