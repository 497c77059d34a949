import { closingError, reportUnhandled, runGuarded, TidemarkError } from '../../common/errors.ts';
import { CONTROL_TIMEOUT_MS } from '../../common/limits.ts';
import { apply } from '../../core/metadata/apply.ts';
import type { Command, CommandResult, Decided, DecisionContext } from '../../core/metadata/commands.ts';
import { decideAll } from '../../core/metadata/controller.ts';
import { decodeRecords } from '../../core/metadata/decode-records.ts';
import { emptyImage, type MetadataImage, recordsOf } from '../../core/metadata/image.ts';
import { encodeRecords, type MetadataRecord } from '../../core/metadata/records.ts';
import { isProposal, type RaftEntry, type Snapshot } from '../../core/raft/index.ts';
import { pause } from '../../platform/timers.ts';
import { PendingChanges } from './pending-changes.ts';
import { Quorum, type QuorumSetup, type VoterParts } from './quorum.ts';
import { ProposalError, type StateMachine, type Voter } from './voter.ts';

const MAX_COMMANDS_PER_ENTRY = 256;
/** The delay before commands are retried after the Raft leader has rejected their entry. */
const RETRY_MS = 5;
/** How long close() waits for the entry in flight to be committed. Without a quorum, it would wait forever. */
const CLOSE_TIMEOUT_MS = 2_000;

export interface ControllerOptions extends QuorumSetup {
  readonly context: DecisionContext;
  readonly onPublish: PublishListener;
}

interface PendingCommand {
  readonly command: Command;
  readonly resolve: (result: never) => void;
  readonly reject: (cause: unknown) => void;
  /** Whether the caller's promise has settled, for example by a timeout. The command must not be retried then. */
  isSettled: boolean;
  cancel: () => void;
}

type QuorumLeader = NonNullable<Quorum<MetadataMachine>['leader']>;

/**
 * Changes the metadata. It turns each command into records, based on the Raft leader's metadata image, and commits the
 * records as a Raft entry.
 *
 * Only one entry is in flight at a time, so that records are applied to the same image from which they were computed.
 * Commands that arrive meanwhile share the next entry.
 *
 * Commands have timeouts. An entry needs no timeout, because its proposal settles at the latest when the leader steps
 * down.
 */
export class Controller {
  readonly quorum: Quorum<MetadataMachine>;
  readonly pending: PendingChanges;
  readonly #options: ControllerOptions;
  readonly #published: PublishedImage;
  /** Commands that are not in an entry yet. */
  #queue: PendingCommand[] = [];
  #running: Promise<void> | undefined;
  #isClosed = false;

  constructor(options: ControllerOptions) {
    this.#options = options;
    this.#published = new PublishedImage(options.onPublish);
    this.pending = new PendingChanges(options.clock);
    this.quorum = new Quorum<MetadataMachine>(options);
  }

  /** Everything that is known to be committed. */
  get image(): MetadataImage {
    return this.#published.image;
  }

  start(parts: Omit<VoterParts, 'machine'>): void {
    this.quorum.start({ ...parts, machine: new MetadataMachine(this.#published) });
  }

  /** Resolves when the change is committed and published. After a REQUEST_TIMED_OUT error, the outcome is unknown. */
  submit<Each extends Command>(command: Each, timeoutMs = CONTROL_TIMEOUT_MS): Promise<CommandResult<Each>> {
    if (this.#isClosed) return Promise.reject(closingError());
    const result = new Promise<CommandResult<Each>>((resolve, reject) => {
      const pending: PendingCommand = { command, resolve, reject, isSettled: false, cancel: () => undefined };
      pending.cancel = this.#options.clock.schedule(timeoutMs, () => this.#expire(pending));
      this.#queue.push(pending);
    });
    this.#running ??= this.#run();
    return this.pending.track(result);
  }

  /** Rejects all queued and future commands. */
  stopDeciding(): void {
    this.#isClosed = true;
    for (const pending of this.#queue.splice(0)) settle(pending, () => pending.reject(closingError()));
    this.quorum.wake();
  }

  /** Rejects the queued commands, waits up to CLOSE_TIMEOUT_MS for the entry in flight, and closes the voters. */
  async close(): Promise<void> {
    this.stopDeciding();
    if (this.#running !== undefined) await this.#waitAtMost(CLOSE_TIMEOUT_MS, this.#running);
    try {
      await this.quorum.close();
    } finally {
      await this.#running;
    }
  }

  /**
   * Rejects a command that has timed out. If it was still queued, it changed nothing. Otherwise its outcome
   * is unknown.
   */
  #expire(pending: PendingCommand): void {
    const isWaiting = this.#queue.includes(pending);
    this.#queue = this.#queue.filter((other) => other !== pending);
    settle(pending, () => pending.reject(isWaiting ? this.#unavailableError() : unknownOutcome()));
    this.quorum.wake();
  }

  async #run(): Promise<void> {
    // Lets commands submitted in the same tick share an entry.
    await null;
    while (this.#queue.length > 0) {
      const { leader } = this.quorum;
      // Wait for a leader that has applied its whole log. Otherwise commands would be decided on an outdated image.
      if (leader === undefined || !isReady(leader.voter)) await this.quorum.nextChange();
      else await this.pending.track(this.#propose(leader)).catch(reportUnhandled);
      // Without a disk to wait for, a backlog would be committed without a return to the event loop.
      if (this.#queue.length >= MAX_COMMANDS_PER_ENTRY) await this.#options.clock.yieldToEventLoop();
    }
    this.#running = undefined;
  }

  async #propose({ voter, machine }: QuorumLeader): Promise<void> {
    const batch = this.#queue.splice(0, MAX_COMMANDS_PER_ENTRY);
    const commands = batch.map(({ command }) => command);
    // An entry that only fences brokers is urgent, because producers wait for the new leaders.
    const kind = commands.every(({ type }) => type === 'fence-broker') ? 'urgent' : 'data';
    const { records, decisions } = decideAll(machine.image, commands, this.#options.context);
    try {
      if (records.length > 0) await voter.propose(encodeRecords(records), voter.node.lastIndex, kind);
    } catch (error) {
      await this.#handleProposalError(batch, decisions, error);
      return;
    }
    for (const [n, pending] of batch.entries()) complete(pending, decisions[n]);
  }

  async #handleProposalError(
    batch: readonly PendingCommand[],
    decisions: readonly Decided[],
    error: unknown,
  ): Promise<void> {
    if (!(error instanceof ProposalError)) {
      for (const pending of batch) settle(pending, () => pending.reject(error));
      return;
    }
    if (error.isUnknown) {
      // The entry may or may not be committed. The commands before the first one that produced records do not depend on
      // the entry, so their results are valid either way.
      const first = decisions.findIndex(({ records }) => records.length > 0);
      batch.forEach((pending, n) => {
        if (n < first) complete(pending, decisions[n]);
        else settle(pending, () => pending.reject(unknownOutcome()));
      });
      return;
    }
    const retries = batch.filter(({ isSettled }) => !isSettled);
    if (!this.#isClosed) this.#queue.unshift(...retries);
    else for (const pending of retries) settle(pending, () => pending.reject(closingError()));
    // Pause before retrying. nextChange() would resolve immediately, because the rejection itself counts as a change.
    await pause(this.#options.clock, RETRY_MS);
  }

  async #waitAtMost(timeoutMs: number, done: Promise<void>): Promise<void> {
    let cancel = (): void => undefined;
    const timeout = new Promise<void>((resolve) => {
      cancel = this.#options.clock.schedule(timeoutMs, resolve);
    });
    await Promise.race([done, timeout]);
    cancel();
  }

  /** The error for a command that timed out in the queue. */
  #unavailableError(): TidemarkError {
    const { running, voters } = this.quorum.countVoters();
    const needed = Math.floor(voters / 2) + 1;
    let reason = 'earlier changes have not finished in time. Try again later';
    if (running < needed)
      reason = `the metadata quorum has no leader: ${running} of its ${voters} voters are running, and it needs ${needed}. Restart a broker that has a voter, or call faults.reconnect() if brokers are isolated, and try again`;
    else if (this.quorum.leader === undefined)
      reason =
        'the metadata quorum has no leader: its voters have not elected one in time. Try again; if that does not help, check whether brokers hang';
    return new TidemarkError('NOT_CONTROLLER', `Nothing was changed, because ${reason}.`);
  }
}

/** Whether the whole log is committed in the current term, and applied. */
function isReady({ applied, node }: Voter): boolean {
  return applied === node.lastIndex && node.termAt(applied) === node.term;
}

function settle(pending: PendingCommand, respond: () => void): void {
  pending.isSettled = true;
  pending.cancel();
  respond();
}

/** Settles a command with its result or rejection. Has no effect if the command has already timed out. */
function complete(pending: PendingCommand, decision: Decided): void {
  settle(pending, () => {
    if (decision.rejection !== undefined) pending.reject(decision.rejection);
    else pending.resolve(decision.result as never);
  });
}

function unknownOutcome(): TidemarkError {
  return new TidemarkError(
    'REQUEST_TIMED_OUT',
    'It is not known whether the change was made: the metadata quorum lost its leader, or did not respond in time. Check the status, and try again.',
  );
}

/**
 * Called when the image has advanced. `records` are those of the entry between the two images. They are
 * undefined after a snapshot, when anything may differ.
 */
type PublishListener = (
  image: MetadataImage,
  before: MetadataImage,
  records: readonly MetadataRecord[] | undefined,
) => void;

/** The image of everything known to be committed. The first voter that applies an entry advances it. */
export class PublishedImage {
  #image = emptyImage;
  readonly #onPublish: PublishListener;

  constructor(onPublish: PublishListener) {
    this.#onPublish = onPublish;
  }

  get image(): MetadataImage {
    return this.#image;
  }

  advance(image: MetadataImage, records: readonly MetadataRecord[] | undefined): void {
    const before = this.#image;
    this.#image = image;
    // An error in the listener must not reach the voter that is applying the entry, because any error stops a voter.
    runGuarded(() => this.#onPublish(image, before, records));
  }
}

/**
 * The state machine of a voter: applies committed entries to a metadata image.
 *
 * All voters run in one thread, so usually only the first voter has to apply an entry. It publishes the resulting
 * image, and the other voters adopt that image. This is safe because images are immutable, and because Raft logs that
 * have an entry with the same index and term are identical up to that entry.
 */
export class MetadataMachine implements StateMachine {
  readonly #published: PublishedImage;
  #image = emptyImage;
  /** Committed entries that are not in the image yet. They are applied when the image is needed. */
  #unapplied: RaftEntry[] = [];

  constructor(published: PublishedImage) {
    this.#published = published;
  }

  get image(): MetadataImage {
    const last = this.#unapplied.at(-1);
    if (last === undefined) return this.#image;
    const { image } = this.#published;
    if (image.offset === last.index && image.term === last.term) this.#image = image;
    else for (const entry of this.#unapplied) this.#image = applyEntry(this.#image, entry, recordsIn(entry));
    this.#unapplied = [];
    return this.#image;
  }

  apply(entry: RaftEntry): void {
    const { offset } = this.#published.image;
    if (entry.index <= offset) {
      this.#unapplied.push(entry);
      return;
    }
    const records = recordsIn(entry);
    this.#image = applyEntry(this.image, entry, records);
    this.#published.advance(this.#image, entry.index === offset + 1 ? records : undefined);
  }

  install({ data, index, term }: Snapshot): void {
    this.#unapplied = [];
    const records = decodeRecords(data, `the metadata snapshot of entry ${index}`);
    this.#image = apply(emptyImage, records, index, term);
    if (index > this.#published.image.offset) this.#published.advance(this.#image, undefined);
  }

  snapshot(): Uint8Array {
    return encodeRecords(recordsOf(this.image));
  }
}

function recordsIn({ index, kind, data }: RaftEntry): readonly MetadataRecord[] {
  return isProposal(kind) ? decodeRecords(data, `entry ${index} of the metadata log`) : [];
}

function applyEntry(
  image: MetadataImage,
  entry: RaftEntry,
  records: readonly MetadataRecord[],
): MetadataImage {
  return apply(image, records, entry.index, entry.term);
}
