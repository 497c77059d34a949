import {
  type Configuration,
  clearOutput,
  type Entry,
  hasToPersist,
  type Member,
  type Message,
  newOutput,
  type Persist,
  type ProposalKind,
  type RaftError,
  type RaftEvent,
  RaftNode,
  type RaftOptions,
  type RaftOutput,
  type Snapshot,
} from '../../core/raft/index.ts';
import type { QuorumState } from '../../log/quorum-store.ts';
import { throwLater } from '../../platform/timers.ts';

/** A snapshot is taken after this many entries or bytes, whichever comes first. */
const SNAPSHOT_EVERY_ENTRIES = 10_000;
const SNAPSHOT_EVERY_BYTES = 8 << 20;

/** The state machine to which committed entries are applied. */
export interface Machine {
  apply(entry: Entry): void;
  /** Replaces the whole state. */
  install(snapshot: Snapshot): void;
  /** The state after the last applied entry. */
  snapshot(): Uint8Array;
}

export interface VoterStore {
  readonly state: QuorumState;
  persist(persist: Persist): Promise<void>;
  close(): Promise<void>;
  /** Closes the files without writing to them. */
  release(): void;
}

export interface VoterSetup {
  readonly self: Member;
  readonly store: VoterStore;
  readonly machine: Machine;
  readonly bootstrap: Configuration | undefined;
  readonly options?: Partial<RaftOptions>;
  /** How many entries may lie between two snapshots. */
  readonly snapshotEveryEntries?: number | undefined;
  readonly random: () => number;
  readonly nowMs: () => number;
  readonly send: (message: Message) => void;
  /** Called when the role, term or leader may have changed, and with them the time of the next tick. */
  readonly stepped: (voter: Voter) => void;
  /** Called when the voter has ended because of an error: its persisted state can no longer be relied on. */
  readonly failed: (voter: Voter, cause: unknown) => void;
}

/** OVERTAKEN: the log has grown since the proposal was decided on. */
type ProposalReason = RaftError | 'OVERTAKEN';

/** Why a proposal has failed. With `isUnknown` it may still be committed, or may have been already. */
export class ProposalError extends Error {
  override readonly name = 'ProposalError';
  readonly reason: ProposalReason;
  readonly isUnknown: boolean;

  constructor(reason: ProposalReason, isUnknown: boolean) {
    super(isUnknown ? `${reason}, and the outcome is unknown` : reason);
    this.reason = reason;
    this.isUnknown = isUnknown;
  }
}

/** Where in the log a proposal was committed. */
export interface Place {
  readonly index: number;
  readonly term: number;
}

type Request = { readonly resolve: (place: Place) => void; readonly reject: (cause: unknown) => void };
/** An event without its time. The node sets that when it takes the event. */
type PlainEvent<E = RaftEvent> = E extends unknown ? Omit<E, 'nowMs'> : never;
/** An event that waits for the next step. A proposal with `after` is refused unless the log ends there. */
type WaitingEvent = PlainEvent & { readonly after?: number | undefined };

/**
 * Hosts one Raft node. Feeds it all waiting events together, persists what the node asks for, and only then
 * sends messages, applies entries and answers requests. Events that arrive meanwhile wait for the next step.
 */
export class Voter {
  readonly self: Member;
  readonly node: RaftNode;
  readonly #setup: VoterSetup;
  readonly #out: RaftOutput = newOutput();
  readonly #requests = new Map<number, Request>();
  /** Proposals that were appended to the log, by their index. */
  readonly #placed = new Map<number, { readonly term: number; readonly request: Request }>();
  #queue: WaitingEvent[] = [];
  /**
   * Whether a tick is waiting too. It is handled last, because the queue may hold the very messages that it
   * would miss.
   */
  #isTickDue = false;
  #sequence = 0;
  /** Bytes applied since the last snapshot. */
  #appliedBytes = 0;
  #applied: number;
  #state: 'running' | 'closing' | 'ended' = 'running';
  #pumping: Promise<void> | undefined;
  #closing: Promise<void> | undefined;

  constructor(setup: VoterSetup) {
    const { self, store, machine, bootstrap, options = {}, random, nowMs } = setup;
    this.self = self;
    this.#setup = setup;
    this.node = new RaftNode({ ...store.state, self, bootstrap, options, random, nowMs: nowMs() });
    this.#applied = this.node.snapshotIndex;
    if (store.state.snapshot !== undefined) machine.install(store.state.snapshot);
  }

  get isRunning(): boolean {
    return this.#state === 'running';
  }

  get isLeader(): boolean {
    return this.isRunning && this.node.role === 'leader';
  }

  /** The index of the last applied entry. */
  get applied(): number {
    return this.#applied;
  }

  /**
   * When the node needs a tick. Checked even while a step is in progress, because on a busy disk steps may
   * follow without a pause.
   */
  get dueMs(): number {
    return this.isRunning && !this.#isTickDue ? this.node.dueMs : Number.POSITIVE_INFINITY;
  }

  handle(event: WaitingEvent): void {
    if (this.#state === 'ended') return;
    if (event.kind === 'tick') this.#isTickDue = true;
    // This event goes ahead of all waiting ones, which the node would otherwise take for late.
    else if (event.kind === 'resumed') this.#queue.unshift(event);
    else this.#queue.push(event);
    // The step must not run at once: the caller may be another voter in the middle of its own.
    this.#pumping ??= Promise.resolve().then(() => this.#pump());
  }

  /**
   * Resolves once the entry is committed and applied by this voter. Rejects with a ProposalError. With
   * `after` it is refused unless the log ends there, so that a decision is applied only to the image on which
   * it was made. An urgent entry may be persisted without waiting for the device.
   */
  propose(data: Uint8Array, after?: number, as?: ProposalKind): Promise<Place> {
    return this.#ask((id) => ({ kind: 'propose', id, data, after, as }));
  }

  /** Resolves when the machine has applied everything that was committed at the time of the call. */
  read(): Promise<Place> {
    return this.#ask((id) => ({ kind: 'read', id }));
  }

  addVoter(voter: Member): Promise<Place> {
    return this.#ask((id) => ({ kind: 'add-voter', id, voter }));
  }

  removeVoter(voter: Member): Promise<Place> {
    return this.#ask((id) => ({ kind: 'remove-voter', id, voter }));
  }

  transfer(to: number): Promise<Place> {
    return this.#ask((id) => ({ kind: 'transfer', id, to }));
  }

  /**
   * Ends the voter as a crash would: it sends and answers nothing more, and a write in progress may or may
   * not reach the disk. Resolves when that write is over and the files are closed.
   */
  async kill(): Promise<void> {
    this.#end('NOT_LEADER', 'LEADERSHIP_LOST');
    await this.#pumping;
    // A close() in progress still uses the files, and reports its errors itself.
    await this.#closing?.catch(() => undefined);
    this.#setup.store.release();
  }

  /** Ends the voter in good order, with everything persisted. */
  close(): Promise<void> {
    if (this.#state === 'running') this.#closing = this.#close();
    return this.#closing ?? Promise.resolve();
  }

  async #close(): Promise<void> {
    this.handle({ kind: 'close' });
    this.#state = 'closing';
    while (this.#pumping !== undefined) await this.#pumping;
    // The voter was killed or has failed meanwhile, so its files are closed already.
    if (!this.#isClosing) return;
    this.#end('SHUTTING_DOWN', 'SHUTTING_DOWN');
    await this.#setup.store.close();
  }

  get #isClosing(): boolean {
    return this.#state === 'closing';
  }

  #ask(eventOf: (id: number) => WaitingEvent): Promise<Place> {
    if (this.#state !== 'running') return Promise.reject(new ProposalError('SHUTTING_DOWN', false));
    const id = ++this.#sequence;
    const answered = new Promise<Place>((resolve, reject) => {
      this.#requests.set(id, { resolve, reject });
    });
    this.handle(eventOf(id));
    return answered;
  }

  async #pump(): Promise<void> {
    try {
      while ((this.#queue.length > 0 || this.#isTickDue) && this.#state !== 'ended') {
        await this.#step();
        this.#notify(() => this.#setup.stepped(this));
      }
    } catch (cause) {
      const wasRunning = this.#state !== 'ended';
      this.#end('NOT_LEADER', 'LEADERSHIP_LOST');
      this.#setup.store.release();
      if (wasRunning) this.#notify(() => this.#setup.failed(this, cause));
    } finally {
      this.#pumping = undefined;
    }
  }

  /** Runs a callback. Its errors must not end this voter, whose own state is sound. */
  #notify(callback: () => void): void {
    try {
      callback();
    } catch (error) {
      throwLater(error);
    }
  }

  async #step(): Promise<void> {
    const out = this.#out;
    // The time is read before the events are taken, because reading it may put a 'resumed' event in front of
    // them.
    const nowMs = this.#setup.nowMs();
    for (const event of this.#take()) this.#feed(event, nowMs);
    if (hasToPersist(out) || out.persist.firstIndex !== undefined) {
      await this.#setup.store.persist(out.persist);
      if (this.#state === 'ended') return;
    }
    for (const message of out.messages) this.#setup.send(message);
    this.#place(out);
    this.#apply(out);
    this.#answer(out);
    this.#dropLost();
    clearOutput(out);
    this.#compact();
  }

  #take(): WaitingEvent[] {
    const events = this.#queue;
    if (this.#isTickDue) events.push({ kind: 'tick' });
    this.#queue = [];
    this.#isTickDue = false;
    return events;
  }

  #feed(event: WaitingEvent, nowMs: number): void {
    const { after } = event;
    if (event.kind === 'propose' && after !== undefined && after !== this.node.lastIndex) {
      this.#settle(event.id)?.reject(new ProposalError('OVERTAKEN', false));
      return;
    }
    this.node.step({ ...event, nowMs } as RaftEvent, this.#out);
  }

  #settle(id: number): Request | undefined {
    const request = this.#requests.get(id);
    this.#requests.delete(id);
    return request;
  }

  /**
   * Notes where proposals were appended. Called before #apply(), as their entries may be committed at once.
   */
  #place({ results }: RaftOutput): void {
    for (const result of results) {
      if (result.kind !== 'appended') continue;
      const request = this.#settle(result.id);
      if (request === undefined) continue;
      this.#placed.set(result.index, { term: result.term, request });
    }
  }

  #apply({ snapshot, committed }: RaftOutput): void {
    const { machine } = this.#setup;
    if (snapshot !== undefined) {
      machine.install(snapshot);
      this.#applied = snapshot.index;
      this.#appliedBytes = 0;
    }
    for (const entry of committed) {
      machine.apply(entry);
      this.#applied = entry.index;
      this.#appliedBytes += entry.data.length;
      const placed = this.#placed.get(entry.index);
      if (placed === undefined) continue;
      this.#placed.delete(entry.index);
      if (placed.term === entry.term) placed.request.resolve({ index: entry.index, term: entry.term });
      else placed.request.reject(new ProposalError('LEADERSHIP_LOST', false));
    }
  }

  #answer({ reads, results }: RaftOutput): void {
    const { term } = this.node;
    for (const { id, index } of reads) this.#settle(id)?.resolve({ index, term });
    for (const result of results) {
      if (result.kind === 'done') this.#settle(result.id)?.resolve({ index: this.#applied, term });
      if (result.kind !== 'rejected') continue;
      const { id, error } = result;
      this.#settle(id)?.reject(new ProposalError(error, error === 'LEADERSHIP_LOST'));
    }
  }

  /**
   * Ends the proposals of a lost leadership. Another leader may still commit or drop them, so their outcome
   * is unknown.
   */
  #dropLost(): void {
    const { role, term: currentTerm } = this.node;
    for (const [index, { term, request }] of this.#placed) {
      if (role === 'leader' && term === currentTerm) continue;
      this.#placed.delete(index);
      request.reject(new ProposalError('LEADERSHIP_LOST', true));
    }
  }

  #compact(): void {
    const everyEntries = this.#setup.snapshotEveryEntries ?? SNAPSHOT_EVERY_ENTRIES;
    const isDue =
      this.#applied - this.node.snapshotIndex >= everyEntries || this.#appliedBytes >= SNAPSHOT_EVERY_BYTES;
    if (!isDue || this.#state !== 'running') return;
    this.#appliedBytes = 0;
    this.handle({ kind: 'compact', index: this.#applied, data: this.#setup.machine.snapshot() });
  }

  /**
   * Rejects requests that have not begun with `waiting`, and all others with `begun`, because their outcome
   * is unknown.
   */
  #end(waiting: RaftError, begun: RaftError): void {
    this.#state = 'ended';
    for (const event of this.#queue)
      if ('id' in event) this.#settle(event.id)?.reject(new ProposalError(waiting, false));
    this.#queue = [];
    this.#isTickDue = false;
    const placed = [...this.#placed.values()].map(({ request }) => request);
    for (const { reject } of [...this.#requests.values(), ...placed]) reject(new ProposalError(begun, true));
    this.#requests.clear();
    this.#placed.clear();
  }
}
