import { TidemarkError } from '../../common/errors.ts';
import { CONTROL_TIMEOUT_MS } from '../../common/limits.ts';
import { apply } from '../../core/metadata/apply.ts';
import type { Command, Decided, DecisionContext, ResultOf } from '../../core/metadata/commands.ts';
import { decideAll } from '../../core/metadata/controller.ts';
import { decodeRecords } from '../../core/metadata/decode-records.ts';
import { emptyImage, type MetadataImage, recordsOf } from '../../core/metadata/image.ts';
import { encodeRecords, type MetadataRecord } from '../../core/metadata/records.ts';
import { type Entry, isProposal, type Snapshot } from '../../core/raft/index.ts';
import { throwLater } from '../../platform/timers.ts';
import { Quorum, type QuorumSetup, type VoterParts } from './quorum.ts';
import { type Machine, ProposalError, type Voter } from './voter.ts';

/** How many commands may share one entry of the log. */
const COMMANDS_AN_ENTRY_MAX = 256;
/** The pause after a leader has refused an entry. */
const RETRY_MS = 5;
/** How long close() waits for the entry in progress. With a quorum, that is enough. */
const CLOSE_LIMIT_MS = 2_000;

export interface ControllerSetup extends Omit<QuorumSetup, 'changed'> {
  readonly context: DecisionContext;
  readonly published: Published;
}

interface Pending {
  readonly command: Command;
  readonly resolve: (answer: never) => void;
  readonly reject: (cause: unknown) => void;
  /** Whether the command has been answered, and must not be tried again. */
  isOver: boolean;
  cancel: () => void;
}

type Leader = NonNullable<Quorum<MetadataMachine>['leader']>;

/**
 * Changes the metadata. Decides on each command with the image of the leading voter, and answers when the
 * resulting records are committed. Only one entry is in progress at a time, so that every decision is applied
 * to the image that it was made on; commands that arrive meanwhile share the next entry. A command has a time
 * limit. An entry has none: its outcome is known at the latest when its leader loses the leadership.
 */
export class Controller {
  readonly quorum: Quorum<MetadataMachine>;
  readonly #setup: ControllerSetup;
  readonly #published: PublishedImage;
  /** Commands that are in no entry yet. */
  #queue: Pending[] = [];
  #running: Promise<void> | undefined;
  #isClosed = false;
  /** Callbacks that run once the voters or the queue may have changed. */
  #waiting: (() => void)[] = [];

  constructor(setup: ControllerSetup) {
    this.#setup = setup;
    this.#published = new PublishedImage(setup.published);
    this.quorum = new Quorum<MetadataMachine>({ ...setup, changed: () => this.#wake() });
  }

  /** Everything that is known to be committed. */
  get image(): MetadataImage {
    return this.#published.image;
  }

  start(parts: Omit<VoterParts, 'machine'>): void {
    this.quorum.start({ ...parts, machine: new MetadataMachine(this.#published) });
  }

  /** Resolves when the change is committed and published. A refused command changes nothing. */
  submit<Each extends Command>(command: Each, limitMs = CONTROL_TIMEOUT_MS): Promise<ResultOf<Each>> {
    if (this.#isClosed) return Promise.reject(closedError());
    const answered = new Promise<ResultOf<Each>>((resolve, reject) => {
      const pending: Pending = { command, resolve, reject, isOver: false, cancel: () => undefined };
      pending.cancel = this.#setup.clock.schedule(limitMs, () => this.#expire(pending));
      this.#queue.push(pending);
    });
    this.#running ??= this.#run();
    return answered;
  }

  /** Rejects all waiting commands, and waits a few seconds for the entry in progress. */
  async close(): Promise<void> {
    this.#isClosed = true;
    for (const pending of this.#queue.splice(0)) settle(pending, () => pending.reject(closedError()));
    this.#wake();
    if (this.#running !== undefined) await this.#within(CLOSE_LIMIT_MS, this.#running);
    try {
      await this.quorum.close();
    } finally {
      await this.#running;
    }
  }

  /**
   * Ends a command whose time limit is over. If it is still waiting, it has changed nothing. Otherwise its
   * outcome is unknown.
   */
  #expire(pending: Pending): void {
    const isWaiting = this.#queue.includes(pending);
    this.#queue = this.#queue.filter((other) => other !== pending);
    settle(pending, () => pending.reject(isWaiting ? this.#unavailable() : unknownOutcome()));
    this.#wake();
  }

  async #run(): Promise<void> {
    // Lets commands submitted in the same tick share an entry.
    await null;
    while (this.#queue.length > 0) {
      const { leader } = this.quorum;
      // The next entry is applied to the present image only if that contains the whole log.
      if (leader !== undefined && isReady(leader.voter)) await this.#perform(leader);
      else await this.#change();
    }
    this.#running = undefined;
  }

  async #perform({ voter, machine }: Leader): Promise<void> {
    const group = this.#queue.splice(0, COMMANDS_AN_ENTRY_MAX);
    const commands = group.map(({ command }) => command);
    // A command that fences a broker is urgent, because producers wait for the new leaders.
    const kind = commands.every(({ type }) => type === 'fence-broker') ? 'urgent' : 'data';
    const { records, decisions } = decideAll(machine.image, commands, this.#setup.context);
    try {
      if (records.length > 0) await voter.propose(encodeRecords(records), voter.node.lastIndex, kind);
    } catch (error) {
      await this.#failed(group, decisions, error);
      return;
    }
    group.forEach((pending, n) => void answer(pending, decisions[n]));
  }

  async #failed(group: readonly Pending[], decisions: readonly Decided[], error: unknown): Promise<void> {
    if (!(error instanceof ProposalError)) {
      for (const pending of group) settle(pending, () => pending.reject(error));
      return;
    }
    if (error.isUnknown) {
      // Commands before the first change were decided on committed data alone, so their answers hold.
      const first = decisions.findIndex(({ records }) => records.length > 0);
      group.forEach((pending, n) => {
        if (n < first) answer(pending, decisions[n]);
        else settle(pending, () => pending.reject(unknownOutcome()));
      });
      return;
    }
    const again = group.filter(({ isOver }) => !isOver);
    if (!this.#isClosed) this.#queue.unshift(...again);
    else for (const pending of again) settle(pending, () => pending.reject(closedError()));
    // This needs a real pause. #change() would return at once, because the refusal itself counts as a change.
    await this.#within(RETRY_MS, undefined);
  }

  /** Resolves once something may have changed. */
  #change(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
    });
  }

  /** Resolves when `done` does, or after the limit. */
  async #within(limitMs: number, done: Promise<void> | undefined): Promise<void> {
    let cancel = (): void => undefined;
    const over = new Promise<void>((resolve) => {
      cancel = this.#setup.clock.schedule(limitMs, resolve);
    });
    await Promise.race(done === undefined ? [over] : [done, over]);
    cancel();
  }

  #wake(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const wake of waiting) wake();
  }

  /** Says why a command has not even been tried. */
  #unavailable(): TidemarkError {
    const { running, voters } = this.quorum.census();
    const needed = Math.floor(voters / 2) + 1;
    let reason = 'earlier changes have not finished in time. Try again later';
    if (running < needed)
      reason = `the metadata quorum has no leader: ${running} of its ${voters} voters are running, and it needs ${needed}. Restart a broker that has a voter, or call faults.heal() if brokers are cut off, and try again`;
    else if (this.quorum.leader === undefined)
      reason =
        'the metadata quorum has no leader: its voters have not elected one in time. Try again; if that does not help, check whether brokers hang';
    return new TidemarkError('NOT_CONTROLLER', `Nothing was changed, because ${reason}.`);
  }
}

/** Whether the whole log is committed in the present term, and applied. */
function isReady({ applied, node }: Voter): boolean {
  return applied === node.lastIndex && node.termAt(applied) === node.term;
}

function settle(pending: Pending, respond: () => void): void {
  pending.isOver = true;
  pending.cancel();
  respond();
}

/**
 * Answers a command. Does nothing if its time limit was over before, because the caller has an answer then.
 */
function answer(pending: Pending, decision: Decided): void {
  settle(pending, () => {
    if (decision.rejection !== undefined) pending.reject(decision.rejection);
    else pending.resolve(decision.result as never);
  });
}

function unknownOutcome(): TidemarkError {
  return new TidemarkError(
    'REQUEST_TIMED_OUT',
    'It is not known whether the change was made: the metadata quorum lost its leader, or did not answer in time. Check the status, and try again.',
  );
}

function closedError(): TidemarkError {
  return new TidemarkError('CLOSED', 'The cluster is closing.');
}

/**
 * Called when the image has advanced. `records` are those of the entry between the two images. They are
 * undefined after a snapshot, when anything may differ.
 */
type Published = (
  image: MetadataImage,
  before: MetadataImage,
  records: readonly MetadataRecord[] | undefined,
) => void;

/** The image of everything known to be committed. The first voter that applies an entry advances it. */
export class PublishedImage {
  #image = emptyImage;
  readonly #published: Published;

  constructor(published: Published) {
    this.#published = published;
  }

  get image(): MetadataImage {
    return this.#image;
  }

  advance(image: MetadataImage, records: readonly MetadataRecord[] | undefined): void {
    const before = this.#image;
    this.#image = image;
    try {
      this.#published(image, before, records);
    } catch (error) {
      // An error thrown here would end this voter, and then all others, for a fault that is not theirs.
      throwLater(error);
    }
  }
}

/**
 * The state machine of a voter: applies committed entries to an image. Voters of one process share the work.
 * Images never change, and an entry of the same index and term has the same past everywhere, so a voter that
 * is behind takes the published image instead of applying the same entries again.
 */
export class MetadataMachine implements Machine {
  readonly #published: PublishedImage;
  #image = emptyImage;
  /** Committed entries that are not in the image yet. They are applied when the image is needed. */
  #behind: Entry[] = [];

  constructor(published: PublishedImage) {
    this.#published = published;
  }

  get image(): MetadataImage {
    const last = this.#behind.at(-1);
    if (last === undefined) return this.#image;
    const { image } = this.#published;
    if (image.offset === last.index && image.term === last.term) this.#image = image;
    else for (const entry of this.#behind) this.#image = applied(this.#image, entry, recordsIn(entry));
    this.#behind = [];
    return this.#image;
  }

  apply(entry: Entry): void {
    const { offset } = this.#published.image;
    if (entry.index <= offset) {
      this.#behind.push(entry);
      return;
    }
    const records = recordsIn(entry);
    this.#image = applied(this.image, entry, records);
    this.#published.advance(this.#image, entry.index === offset + 1 ? records : undefined);
  }

  install({ data, index, term }: Snapshot): void {
    this.#behind = [];
    const records = decodeRecords(data, `the metadata snapshot of entry ${index}`);
    this.#image = apply(emptyImage, records, index, term);
    if (index > this.#published.image.offset) this.#published.advance(this.#image, undefined);
  }

  snapshot(): Uint8Array {
    return encodeRecords(recordsOf(this.image));
  }
}

function recordsIn({ index, kind, data }: Entry): readonly MetadataRecord[] {
  return isProposal(kind) ? decodeRecords(data, `entry ${index} of the metadata log`) : [];
}

function applied(image: MetadataImage, entry: Entry, records: readonly MetadataRecord[]): MetadataImage {
  return apply(image, records, entry.index, entry.term);
}
