// Raft nodes with a store, a state machine and a network that do exactly what RaftOutput asks of a host.
import * as assert from 'uvu/assert';
import { RaftInvariantError } from '../../../../src/engine/core/raft/assert.ts';
import {
  type Configuration,
  clearOutput,
  type HardState,
  isSameMember,
  type Member,
  newOutput,
  type Persist,
  type RaftEntry,
  type RaftEvent,
  type RaftMessage,
  RaftNode,
  type RaftOptions,
  type RaftOutput,
  type Snapshot,
} from '../../../../src/engine/core/raft/index.ts';
import { seededRandom } from '../../log/seeded-random.ts';

/** Fixed, so that tests can name times. */
const timing = { electionTimeoutMs: 200, heartbeatMs: 40 };

export type WithoutTime<Event> = Event extends unknown ? Omit<Event, 'nowMs'> : never;
export type TestEvent = WithoutTime<RaftEvent>;

export function member(id: number, generation = 0): Member {
  return { id, directoryId: `directory-${id}${'ABC'[generation]}` };
}

export function votersOf(...ids: number[]): Configuration {
  return { voters: ids.map((id) => member(id)) };
}

export function bytes(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

export function text(data: Uint8Array): string {
  return new TextDecoder().decode(data);
}

/** What a node finds after a crash. */
class TestStore {
  hardState: HardState | undefined;
  snapshot: Snapshot | undefined;
  firstIndex = 1;
  entries: RaftEntry[] = [];

  persist({ hardState, snapshot, restartAt, truncateFrom, entries, firstIndex }: Persist): void {
    if (hardState !== undefined) {
      const { term, vote } = this.hardState ?? { term: 0, vote: undefined };
      assert.ok(hardState.term >= term, 'the term decreases');
      if (hardState.term === term && vote !== undefined) assert.ok(isSameMember(vote, hardState.vote));
      this.hardState = hardState;
    }
    if (snapshot !== undefined) this.snapshot = snapshot;
    if (restartAt !== undefined) {
      assert.is(restartAt, (this.snapshot?.index ?? 0) + 1);
      this.firstIndex = restartAt;
      this.entries = [];
    }
    if (truncateFrom !== undefined) {
      assert.ok(truncateFrom <= this.end && truncateFrom >= this.firstIndex, 'truncation outside the log');
      this.entries.length = truncateFrom - this.firstIndex;
    }
    for (const entry of entries) {
      assert.is(entry.index, this.end);
      this.entries.push(entry);
    }
    if (firstIndex !== undefined) {
      assert.ok(firstIndex >= this.firstIndex && firstIndex <= (this.snapshot?.index ?? 0) + 1);
      this.entries.splice(0, firstIndex - this.firstIndex);
      this.firstIndex = firstIndex;
    }
  }

  get end(): number {
    return this.firstIndex + this.entries.length;
  }
}

/** A state machine that remembers everything it applies. */
class TestMachine {
  applied: string[] = [];
  index = 0;

  restore({ index, data }: Snapshot): void {
    assert.ok(index > this.index, 'a snapshot is older than the state machine');
    this.applied = JSON.parse(text(data));
    this.index = index;
  }

  apply({ index, term, kind, data }: RaftEntry): void {
    assert.is(index, this.index + 1);
    this.index = index;
    this.applied.push(`${index}/${term} ${kind}${kind === 'data' ? ` ${text(data)}` : ''}`);
  }

  get snapshot(): Uint8Array {
    return bytes(JSON.stringify(this.applied));
  }
}

export class TestHost {
  readonly self: Member;
  readonly store = new TestStore();
  machine = new TestMachine();
  /** Undefined while it is down. */
  node: RaftNode | undefined;

  constructor(self: Member) {
    this.self = self;
  }

  get raft(): RaftNode {
    assert.ok(this.node !== undefined, `node ${this.self.id} is down`);
    return this.node as RaftNode;
  }
}

export interface ClusterOptions {
  readonly options?: Partial<RaftOptions>;
  readonly seed?: number;
  /** Sees each output before the host carries it out. */
  readonly observe?: (host: TestHost, out: RaftOutput) => void;
}

export class RaftCluster {
  readonly hosts = new Map<number, TestHost>();
  network: RaftMessage[] = [];
  nowMs = 0;
  readonly #options: ClusterOptions;
  readonly #random: () => number;
  #bootstrap: Configuration = { voters: [] };
  readonly #out = newOutput();
  /** The results that hosts received, in order. */
  readonly reports: string[] = [];

  constructor(options: ClusterOptions = {}) {
    const random = seededRandom(options.seed ?? 1);
    this.#random = () => random(1 << 20) / (1 << 20);
    this.#options = options;
  }

  /** Starts nodes that are voters from the beginning. */
  start(...ids: number[]): this {
    this.#bootstrap = votersOf(...ids);
    for (const id of ids) this.add(member(id), true);
    return this;
  }

  /** Starts a node with an empty directory. Only a bootstrap node knows the voters. */
  add(self: Member, isBootstrap = false): TestHost {
    const host = new TestHost(self);
    this.hosts.set(self.id, host);
    this.#boot(host, isBootstrap);
    return host;
  }

  #boot(host: TestHost, isBootstrap: boolean): void {
    const { hardState, snapshot, entries } = host.store;
    host.machine = new TestMachine();
    if (snapshot !== undefined) host.machine.restore(snapshot);
    host.node = new RaftNode({
      self: host.self,
      options: { ...timing, ...this.#options.options },
      random: this.#random,
      nowMs: this.nowMs,
      hardState,
      snapshot,
      entries,
      bootstrap: isBootstrap ? this.#bootstrap : undefined,
    });
  }

  crash(id: number): void {
    this.host(id).node = undefined;
    this.network = this.network.filter(({ to, from }) => to.id !== id && from.id !== id);
  }

  restart(id: number): void {
    const host = this.host(id);
    this.#boot(
      host,
      this.#bootstrap.voters.some((voter) => isSameMember(voter, host.self)),
    );
  }

  host(id: number): TestHost {
    const host = this.hosts.get(id);
    assert.ok(host !== undefined, `there is no node ${id}`);
    return host as TestHost;
  }

  raft(id: number): RaftNode {
    return this.host(id).raft;
  }

  step(id: number, ...events: TestEvent[]): void {
    const host = this.host(id);
    const out = this.#out;
    clearOutput(out);
    for (const event of events) host.raft.step({ ...event, nowMs: this.nowMs } as RaftEvent, out);
    this.#options.observe?.(host, out);
    host.store.persist(out.persist);
    this.network.push(...out.messages);
    if (out.snapshot !== undefined) host.machine.restore(out.snapshot);
    for (const entry of out.committed) host.machine.apply(entry);
    for (const result of out.results) {
      if (result.kind === 'appended')
        this.reports.push(`${id}: ${result.id} appended at ${result.index}/${result.term}`);
      else if (result.kind === 'done') this.reports.push(`${id}: ${result.id} done`);
      else this.reports.push(`${id}: ${result.id} rejected ${result.error}`);
    }
  }

  /** Returns the reports since the last call. */
  takeReports(): string[] {
    return this.reports.splice(0);
  }

  deliver(message: RaftMessage): void {
    if (this.hosts.get(message.to.id)?.node !== undefined)
      this.step(message.to.id, { kind: 'message', message });
  }

  /** Delivers all messages and the responses to them, in order, except those for which `isLost` is true. */
  settle(isLost: (message: RaftMessage) => boolean = () => false): void {
    for (let left = 100_000; this.network.length > 0; left--) {
      assert.ok(left > 0, 'the nodes never stop sending');
      const message = this.network.shift() as RaftMessage;
      if (!isLost(message)) this.deliver(message);
    }
  }

  /** Lets time pass, with every tick that is due and all messages delivered. */
  advance(ms: number, isLost?: (message: RaftMessage) => boolean): void {
    const endMs = this.nowMs + ms;
    for (;;) {
      this.settle(isLost);
      const up = [...this.hosts.values()].filter(({ node }) => node !== undefined);
      const dueMs = Math.min(...up.map(({ raft }) => raft.dueMs));
      if (dueMs > endMs) break;
      this.nowMs = Math.max(this.nowMs, dueMs);
      for (const { self, raft } of up) if (raft.dueMs <= this.nowMs) this.step(self.id, { kind: 'tick' });
    }
    this.nowMs = endMs;
  }

  /** Makes a node the leader, and lets the others learn it. */
  elect(id: number): this {
    this.step(id, { kind: 'campaign' });
    this.settle();
    assert.is(this.raft(id).role, 'leader');
    return this;
  }
}

/** Loses the messages between these nodes and the others. */
export function isolate(...ids: number[]): (message: RaftMessage) => boolean {
  return ({ from, to }) => ids.includes(from.id) !== ids.includes(to.id);
}

export interface LoneSetup {
  readonly id?: number;
  readonly voters?: readonly number[];
  readonly term?: number;
  /** The terms of the entries from index 1 on. */
  readonly terms?: readonly number[];
  readonly options?: Partial<RaftOptions>;
}

/** A single node. The test sends all messages of the others. */
export class LoneNode {
  readonly node: RaftNode;
  nowMs = 0;

  constructor({ id = 1, voters = [1, 2, 3], term, terms = [], options }: LoneSetup = {}) {
    this.node = new RaftNode({
      self: member(id),
      options: { ...timing, ...options },
      random: () => 0.5,
      nowMs: 0,
      hardState: { term: term ?? terms.at(-1) ?? 0, vote: undefined },
      entries: terms.map((term, at) => entry(at + 1, term)),
      bootstrap: votersOf(...voters),
    });
  }

  step(...events: TestEvent[]): RaftOutput {
    const out = newOutput();
    for (const event of events) this.node.step({ ...event, nowMs: this.nowMs } as RaftEvent, out);
    return out;
  }

  /** Receives a message from another node. */
  receive(from: number, message: WithoutTime<MessageBody>): RaftOutput {
    const envelope = { from: member(from), to: this.node.self };
    return this.step({ kind: 'message', message: { ...envelope, ...message } as RaftMessage });
  }

  append(
    from: number,
    term: number,
    prev: readonly [number, number],
    terms: readonly number[],
    commit = 0,
  ): RaftOutput {
    const [prevIndex, prevTerm] = prev;
    const entries = terms.map((own, at) => entry(prevIndex + 1 + at, own));
    return this.receive(from, { kind: 'append', term, prevIndex, prevTerm, entries, commit });
  }

  /** Another node confirms the entries up to `index`. */
  accept(from: number, index: number): RaftOutput {
    const { term } = this.node;
    return this.receive(from, {
      kind: 'append-response',
      term,
      isAccepted: true,
      index,
      conflictTerm: 0,
      conflictIndex: 0,
    });
  }

  requestVote(from: number, term: number, last: readonly [number, number], isTransfer = false): RaftOutput {
    const [lastIndex, lastTerm] = last;
    return this.receive(from, {
      kind: 'vote-request',
      term,
      isPreVote: false,
      isTransfer,
      lastIndex,
      lastTerm,
    });
  }

  /** Makes the node the leader of the next term, by the vote of node 2. */
  lead(): RaftOutput {
    this.step({ kind: 'campaign' });
    const { term } = this.node;
    this.receive(2, { kind: 'vote-response', term: term + 1, isPreVote: true, isGranted: true });
    return this.receive(2, { kind: 'vote-response', term: term + 1, isPreVote: false, isGranted: true });
  }
}

type MessageBody = RaftMessage extends infer Each
  ? Each extends unknown
    ? Omit<Each, 'from' | 'to'>
    : never
  : never;

export function entry(index: number, term: number): RaftEntry {
  return { index, term, kind: 'data', data: bytes(`${index}/${term}`) };
}

export function isInvariantError(error: unknown): boolean {
  return error instanceof RaftInvariantError;
}
