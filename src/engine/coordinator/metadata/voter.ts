import { runGuarded } from '../../common/errors.ts';
import {
  type Configuration,
  clearOutput,
  hasToPersist,
  type Member,
  newOutput,
  type Persist,
  type ProposalKind,
  type RaftEntry,
  type RaftError,
  type RaftEvent,
  type RaftMessage,
  RaftNode,
  type RaftOptions,
  type RaftOutput,
  type Snapshot,
} from '../../core/raft/index.ts';
import type { QuorumState } from '../../log/quorum-store.ts';
import type { Clock } from '../../platform/ports.ts';

/** A snapshot is taken after this many entries or bytes, whichever comes first. */
const SNAPSHOT_INTERVAL_ENTRIES = 10_000;
const SNAPSHOT_INTERVAL_BYTES = 8 << 20;
/** A checkpoint records the log's end this long after a write, so that many entries share its syncs. */
const CHECKPOINT_DELAY_MS = 1_000;

/** The state machine to which committed entries are applied. */
export interface StateMachine {
  apply(entry: RaftEntry): void;
  /** Replaces the whole state. */
  install(snapshot: Snapshot): void;
  /** The state after the last applied entry. */
  snapshot(): Uint8Array;
}

export interface VoterStore {
  readonly state: QuorumState;
  persist(persist: Persist): Promise<void>;
  /** Syncs the log, and records its end. Resolves to false if another checkpoint is needed. */
  checkpoint?(): Promise<boolean>;
  close(): Promise<void>;
  /** Closes the files without writing to them. */
  release(): void;
}

export interface VoterSetup {
  readonly self: Member;
  readonly store: VoterStore;
  readonly machine: StateMachine;
  readonly bootstrap: Configuration | undefined;
  readonly options?: Partial<RaftOptions>;
  readonly snapshotIntervalEntries?: number | undefined;
  readonly random: () => number;
  readonly nowMs: () => number;
  readonly clock: Pick<Clock, 'schedule'>;
  readonly send: (message: RaftMessage) => void;
  /** Called when the role, term or leader may have changed, and with them the time of the next tick. */
  readonly onStep: (voter: Voter) => void;
  /** Called when an error has stopped the voter: its persisted state can no longer be relied on. */
  readonly onFailure: (voter: Voter, cause: unknown) => void;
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
export interface LogPosition {
  readonly index: number;
  readonly term: number;
}

type Request = {
  readonly resolve: (position: LogPosition) => void;
  readonly reject: (cause: unknown) => void;
};
/** An event without its time, which is added when the node handles it. */
type UntimedEvent<E = RaftEvent> = E extends unknown ? Omit<E, 'nowMs'> : never;
/** An event that waits for the next step. A proposal with `after` is rejected unless the log ends there. */
type QueuedEvent = UntimedEvent & { readonly after?: number | undefined };

/**
 * Drives one Raft node. Feeds it all queued events together, persists its output, and only then sends
 * messages, applies entries and settles requests. Events that arrive meanwhile wait for the next step.
 */
export class Voter {
  readonly self: Member;
  readonly node: RaftNode;
  readonly #setup: VoterSetup;
  readonly #out: RaftOutput = newOutput();
  /** Requests for which the node has no result yet, by their id. */
  readonly #requests = new Map<number, Request>();
  /** Proposals that were appended to the log, by their index. */
  readonly #appended = new Map<number, { readonly term: number; readonly request: Request }>();
  #queue: QueuedEvent[] = [];
  /**
   * A pending tick is handled last, because the queue may hold the very messages that it would time out on.
   */
  #isTickDue = false;
  #lastRequestId = 0;
  /** Bytes applied since the last snapshot. */
  #appliedBytes = 0;
  #applied: number;
  #state: 'running' | 'closing' | 'ended' = 'running';
  /** Set while #pump() runs steps. */
  #pumping: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  /** Cancels the checkpoint's timer. It is set from a write until its checkpoint is complete, so an idle voter has none. */
  #cancelCheckpoint: (() => void) | undefined;
  #checkpointing: Promise<void> | undefined;
  /** Runs before the next step, when no write is in progress. If it throws, the voter fails. */
  #beforeStep: (() => void) | undefined;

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

  /** Queues an event for the next step. */
  handle(event: QueuedEvent): void {
    if (this.#state === 'ended') return;
    if (event.kind === 'tick') this.#isTickDue = true;
    // 'resumed' goes first, so that the node extends its deadlines before any queued event finds them expired.
    else if (event.kind === 'resumed') this.#queue.unshift(event);
    else this.#queue.push(event);
    // The step must not run at once: the caller may be another voter in the middle of its own.
    this.#pumping ??= Promise.resolve().then(() => this.#pump());
  }

  /**
   * Resolves once the entry is committed and applied by this voter. Rejects with a ProposalError. With
   * `after` it is rejected unless the log ends there, so that a decision is applied only to the image on
   * which it was made. `kind` says whether the entry may be persisted without a sync.
   */
  propose(data: Uint8Array, after?: number, kind?: ProposalKind): Promise<LogPosition> {
    return this.#request((id) => ({ kind: 'propose', id, data, after, as: kind }));
  }

  addVoter(voter: Member): Promise<LogPosition> {
    return this.#request((id) => ({ kind: 'add-voter', id, voter }));
  }

  removeVoter(voter: Member): Promise<LogPosition> {
    return this.#request((id) => ({ kind: 'remove-voter', id, voter }));
  }

  transfer(to: number): Promise<LogPosition> {
    return this.#request((id) => ({ kind: 'transfer', id, to }));
  }

  /**
   * Stops the voter as a crash would: it sends nothing more, and a write in progress may or may not reach the
   * disk. Resolves when that write has finished and the files are closed.
   */
  async kill(): Promise<void> {
    this.#stop('NOT_LEADER', 'LEADERSHIP_LOST');
    await this.#pumping;
    await this.#checkpointing;
    // A close() in progress still uses the files, and reports its errors itself.
    await this.#closing?.catch(() => undefined);
    this.#setup.store.release();
  }

  /** Stops the voter gracefully, with everything persisted. */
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
    this.#stop('SHUTTING_DOWN', 'SHUTTING_DOWN');
    await this.#checkpointing;
    await this.#setup.store.close();
  }

  /** A getter, because TypeScript would assume that the state is unchanged after an await. */
  get #isClosing(): boolean {
    return this.#state === 'closing';
  }

  #request(eventOf: (id: number) => QueuedEvent): Promise<LogPosition> {
    if (this.#state !== 'running') return Promise.reject(new ProposalError('SHUTTING_DOWN', false));
    const id = ++this.#lastRequestId;
    const result = new Promise<LogPosition>((resolve, reject) => {
      this.#requests.set(id, { resolve, reject });
    });
    this.handle(eventOf(id));
    return result;
  }

  /** Runs steps until no event is left. Any error stops the voter. */
  async #pump(): Promise<void> {
    try {
      while ((this.#queue.length > 0 || this.#isTickDue) && this.#state !== 'ended') {
        await this.#step();
        runGuarded(() => this.#setup.onStep(this));
      }
    } catch (cause) {
      // A restarted voter uses the same files, and a checkpoint that finished after that would overwrite its vote.
      if (this.#checkpointing !== undefined) await this.#checkpointing;
      const wasRunning = this.#state !== 'ended';
      this.#stop('NOT_LEADER', 'LEADERSHIP_LOST');
      this.#setup.store.release();
      if (wasRunning) runGuarded(() => this.#setup.onFailure(this, cause));
    } finally {
      this.#pumping = undefined;
    }
  }

  async #step(): Promise<void> {
    const out = this.#out;
    this.#beforeStep?.();
    this.#beforeStep = undefined;
    // The time is read before the events are taken, because reading it may put a 'resumed' event in front of
    // them.
    const nowMs = this.#setup.nowMs();
    for (const event of this.#drainQueue()) this.#stepNode(event, nowMs);
    if (hasToPersist(out)) {
      await this.#setup.store.persist(out.persist);
      if (this.#state === 'ended') return;
      this.node.onPersisted(this.#setup.nowMs() - nowMs);
      this.#scheduleCheckpoint();
    }
    for (const message of out.messages) this.#setup.send(message);
    this.#trackAppended(out);
    this.#apply(out);
    this.#settleRequests(out);
    this.#rejectLostProposals();
    clearOutput(out);
    this.#compactIfDue();
  }

  #scheduleCheckpoint(): void {
    if (this.#cancelCheckpoint !== undefined) return;
    const start = (): void => {
      this.#checkpointing = this.#checkpoint();
    };
    this.#cancelCheckpoint = this.#setup.clock.schedule(CHECKPOINT_DELAY_MS, () =>
      this.#runBeforeStep(start),
    );
  }

  /** A checkpoint starts between two steps. Later steps do not wait for it, so that no failover waits for its syncs. */
  async #checkpoint(): Promise<void> {
    try {
      const isComplete = await this.#setup.store.checkpoint?.();
      this.#cancelCheckpoint = undefined;
      if (isComplete === false && this.isRunning) this.#scheduleCheckpoint();
    } catch (error) {
      // The next step throws the error, so that the voter stops as after any other failed write.
      this.#runBeforeStep(() => {
        throw error;
      });
    }
  }

  /** The tick makes sure that there is a next step. */
  #runBeforeStep(action: () => void): void {
    this.#beforeStep = action;
    this.handle({ kind: 'tick' });
  }

  #drainQueue(): QueuedEvent[] {
    const events = this.#queue;
    if (this.#isTickDue) events.push({ kind: 'tick' });
    this.#queue = [];
    this.#isTickDue = false;
    return events;
  }

  #stepNode(event: QueuedEvent, nowMs: number): void {
    const { after } = event;
    if (event.kind === 'propose' && after !== undefined && after !== this.node.lastIndex) {
      this.#takeRequest(event.id)?.reject(new ProposalError('OVERTAKEN', false));
      return;
    }
    this.node.step({ ...event, nowMs } as RaftEvent, this.#out);
  }

  #takeRequest(id: number): Request | undefined {
    const request = this.#requests.get(id);
    this.#requests.delete(id);
    return request;
  }

  /**
   * Records where proposals were appended. Runs before #apply(), because their entries may be committed at
   * once.
   */
  #trackAppended({ results }: RaftOutput): void {
    for (const result of results) {
      if (result.kind !== 'appended') continue;
      const request = this.#takeRequest(result.id);
      if (request === undefined) continue;
      this.#appended.set(result.index, { term: result.term, request });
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
      const appended = this.#appended.get(entry.index);
      if (appended === undefined) continue;
      this.#appended.delete(entry.index);
      if (appended.term === entry.term) appended.request.resolve({ index: entry.index, term: entry.term });
      else appended.request.reject(new ProposalError('LEADERSHIP_LOST', false));
    }
  }

  #settleRequests({ results }: RaftOutput): void {
    const { term } = this.node;
    for (const result of results) {
      if (result.kind === 'done') {
        this.#takeRequest(result.id)?.resolve({ index: this.#applied, term });
      } else if (result.kind === 'rejected') {
        const isUnknown = result.error === 'LEADERSHIP_LOST';
        this.#takeRequest(result.id)?.reject(new ProposalError(result.error, isUnknown));
      }
    }
  }

  /**
   * Rejects the proposals of a lost leadership. Another leader may still commit or drop them, so their
   * outcome is unknown.
   */
  #rejectLostProposals(): void {
    const { role, term: currentTerm } = this.node;
    for (const [index, { term, request }] of this.#appended) {
      if (role === 'leader' && term === currentTerm) continue;
      this.#appended.delete(index);
      request.reject(new ProposalError('LEADERSHIP_LOST', true));
    }
  }

  #compactIfDue(): void {
    const interval = this.#setup.snapshotIntervalEntries ?? SNAPSHOT_INTERVAL_ENTRIES;
    const isDue =
      this.#applied - this.node.snapshotIndex >= interval || this.#appliedBytes >= SNAPSHOT_INTERVAL_BYTES;
    if (!isDue || this.#state !== 'running') return;
    this.#appliedBytes = 0;
    this.handle({ kind: 'compact', index: this.#applied, data: this.#setup.machine.snapshot() });
  }

  /** Rejects queued requests with `queued`, and all others, whose outcome is unknown, with `inFlight`. */
  #stop(queued: RaftError, inFlight: RaftError): void {
    this.#state = 'ended';
    this.#cancelCheckpoint?.();
    for (const event of this.#queue)
      if ('id' in event) this.#takeRequest(event.id)?.reject(new ProposalError(queued, false));
    this.#queue = [];
    this.#isTickDue = false;
    const appended = [...this.#appended.values()].map(({ request }) => request);
    for (const { reject } of [...this.#requests.values(), ...appended])
      reject(new ProposalError(inFlight, true));
    this.#requests.clear();
    this.#appended.clear();
  }
}
