import { isUndecided, TidemarkError } from '../../common/errors.ts';
import type { QuorumStatus } from '../../common/status-types.ts';
import type { Command, DecisionContext, ResultOf } from '../../core/metadata/commands.ts';
import type { MetadataImage } from '../../core/metadata/image.ts';
import type { MetadataRecord } from '../../core/metadata/records.ts';
import { nextQuorumChange, type VoterCandidate } from '../../core/metadata/voter-set.ts';
import type { DataDirectory } from '../../data-directory/data-directory.ts';
import type { OpenedVoter } from '../../data-directory/voter-files.ts';
import { DiskError, helpFor } from '../../log/files/disk.ts';
import { QuorumStoreError } from '../../log/quorum-store.ts';
import type { Clock } from '../../platform/ports.ts';
import { pause, timeLimit } from '../../platform/timers.ts';
import type { NetworkPartitions } from '../../shared/heartbeat.ts';
import { Controller } from './controller.ts';

/** How long a start waits for the voters to elect a leader. */
const START_LIMIT_MS = 10_000;
/** The pause between two changes of the set of voters, and how long one may take. */
const SHAPE_PAUSE_MS = 200;
const SHAPE_LIMIT_MS = 30_000;
/** How much longer than its broker a leading voter may run, to commit the broker's end. */
const LAST_DECISION_LIMIT_MS = 1_000;
const RETIRE_AFTER_MS = 50;
/** How often to check whether there is still a quorum. */
const QUORUM_LOOK_MS = 50;
const HAND_OVER_LIMIT_MS = 500;

export interface MetadataSetup {
  readonly clock: Clock;
  readonly random: () => number;
  readonly directory: DataDirectory;
  readonly context: DecisionContext;
  /** The largest number of voters. */
  readonly voters: number | undefined;
  /** Which brokers are cut off, and their voters with them. */
  readonly network: Pick<NetworkPartitions, 'areLinked' | 'isWithCoordinator'>;
}

/** Receives the records of each committed entry, and the image to which they were applied. */
type Subscriber = (records: readonly MetadataRecord[], before: MetadataImage) => void;

/**
 * The metadata of a cluster: a replicated log with up to one voter per broker. A voter keeps its files in the
 * directory of its broker, and runs on the main thread.
 */
export class Metadata {
  readonly #setup: MetadataSetup;
  readonly #controller: Controller;
  readonly #subscribers: Subscriber[] = [];
  /** Maps a broker to its running voter. */
  readonly #voters = new Map<number, OpenedVoter>();
  /** Maps a broker to a promise that resolves when the files of its last voter are closed. */
  readonly #ending = new Map<number, Promise<void>>();
  /** Brokers that have ended, but whose voter still leads to commit that. */
  readonly #retiring = new Set<number>();
  readonly #notes: string[] = [];
  /** Why the first voter could not write its files. */
  #fault: unknown;
  #shaping: Promise<void> | undefined;
  #isClosed = false;

  constructor(setup: MetadataSetup) {
    const { clock, random, directory, context, network } = setup;
    this.#setup = setup;
    this.#controller = new Controller({
      clock,
      random,
      bootstrap: { voters: directory.founders },
      context,
      isLinked: (one, other) => network.areLinked(one, other),
      isReachable: (id) => network.isWithCoordinator(id),
      published: (_image, before, records = []) => {
        for (const subscriber of this.#subscribers) subscriber(records, before);
      },
      failed: ({ id }, cause) => this.#voterFailed(id, cause),
    });
  }

  /** Calls back after each committed entry, with `image` up to date. */
  subscribe(subscriber: Subscriber): void {
    this.#subscribers.push(subscriber);
  }

  /** Everything that is known to be committed. */
  get image(): MetadataImage {
    return this.#controller.image;
  }

  get status(): QuorumStatus {
    const { quorum } = this.#controller;
    const leader = quorum.leader?.voter;
    const { voters } = quorum.configuration;
    const term =
      leader?.node.term ?? Math.max(0, ...quorum.members.map(({ id }) => quorum.voter(id)?.node.term ?? 0));
    return {
      leaderId: leader?.self.id,
      term,
      offset: this.image.offset,
      notes: this.#notes,
      voters: voters.map(({ id }) => id).sort((one, other) => one - other),
    };
  }

  /** Maps a broker to the last entry in the log of its voter, if that runs. */
  get logEnds(): ReadonlyMap<number, number> {
    const { quorum } = this.#controller;
    return new Map(quorum.members.map(({ id }) => [id, quorum.voter(id)?.node.lastIndex ?? 0]));
  }

  /** Whether enough voters run to commit anything. */
  get hasQuorum(): boolean {
    const { running, voters } = this.#controller.quorum.census();
    return running > voters / 2;
  }

  /**
   * Waits for a change, but only while there is a quorum to decide on it. Without one, the change goes on in
   * the background.
   */
  async whileQuorum(changed: Promise<void>): Promise<void> {
    const late = new Error('slow');
    changed.catch(() => undefined);
    for (let isDone = false; !isDone && this.hasQuorum; ) {
      isDone = await timeLimit(this.#setup.clock, changed, QUORUM_LOOK_MS, () => late).then(
        () => true,
        (error) => {
          if (error === late) return false;
          throw error;
        },
      );
    }
  }

  /** Starts the voters, and creates the cluster if it is new. Throws if too few voters can be used. */
  async start(): Promise<void> {
    const { directory } = this.#setup;
    const damages: string[] = [];
    const damaged: number[] = [];
    const { voters, lostVoters } = votersIn(directory);
    for (const broker of voters) {
      try {
        await this.#open(broker);
      } catch (error) {
        if (!(error instanceof QuorumStoreError) || error.reason !== 'damaged') throw refused(error);
        damages.push(error.message);
        damaged.push(broker);
      }
    }
    // No other voters will come. Nothing was changed yet, so the damaged files can still be restored.
    if (!this.hasQuorum) throw refused(new Error([...damages, this.#tooFew()].join(' ')));
    // The other voters have a full copy. The broker gets a new voter, with a new identity.
    for (const [n, broker] of damaged.entries()) {
      const aside = await directory.setVoterFilesAside(broker);
      this.#notes.push(
        `${damages[n]} The files were moved to ${aside}, and broker ${broker} has a new voter.`,
      );
    }
    for (const broker of [...damaged, ...lostVoters]) await this.#open(broker);
    this.#controller.quorum.elect();
    await this.#create(directory.clusterId);
  }

  /** Resolves when the change is committed. A refused command changes nothing. */
  submit<Each extends Command>(command: Each, limitMs?: number): Promise<ResultOf<Each>> {
    return this.#controller.submit(command, limitMs);
  }

  /** Resolves when the outcome of every command submitted before is known. */
  async settled(): Promise<void> {
    // This command changes nothing, because the cluster exists, and it is answered after all others.
    await this.submit({ type: 'create-cluster', clusterId: this.#setup.directory.clusterId });
  }

  /**
   * Ends the voter of a broker that has ended, unless it is the only one: without it nothing could be
   * decided. If it is the leading voter and the others can replace it, it first commits that its broker has
   * ended (`decided`). So the partitions get their new leaders without waiting for an election among the
   * voters.
   */
  brokerEnded(broker: number, decided?: Promise<void>): void {
    for (const other of this.#retiring) this.#retire(other);
    if (this.isAlone(broker)) return;
    if (decided === undefined || !this.#isReplaceable(broker)) {
      this.#retire(broker);
      return;
    }
    this.#retiring.add(broker);
    const { clock } = this.#setup;
    timeLimit(clock, decided, LAST_DECISION_LIMIT_MS, () => new Error('slow'))
      .catch(() => undefined)
      .then(() => clock.schedule(RETIRE_AFTER_MS, () => this.#replace(broker)));
  }

  /** Resolves when the files of the broker's voter are closed. */
  async ended(broker: number): Promise<void> {
    await this.#replace(broker);
    await this.#ending.get(broker);
  }

  /** Starts the voter of a broker again, with its persisted state. */
  async brokerReturned(broker: number): Promise<void> {
    await this.#replace(broker);
    if (this.#voters.has(broker)) return;
    await this.#ending.get(broker);
    await this.#open(broker);
    this.elect();
  }

  /** Elects a leader at once if there is none, rather than after a timeout. */
  elect(): void {
    this.#controller.quorum.elect();
  }

  /** Adds and removes voters in the background, one at a time, until they fit this set of brokers. */
  shape(brokers: () => readonly number[]): void {
    this.#shaping ??= this.#shape(brokers).finally(() => {
      this.#shaping = undefined;
    });
  }

  /**
   * Removes the voter of a broker that is about to be removed. `brokers` does not name that broker any more.
   */
  async withdraw(broker: number, brokers: () => readonly number[]): Promise<void> {
    const withdrawn = async (): Promise<void> => {
      do {
        this.shape(brokers);
        await this.#shaping;
        // A change that was under way may have counted on this broker.
      } while (this.#isVoter(broker) && !this.#isClosed && !brokers().includes(broker));
    };
    const late = (): TidemarkError =>
      new TidemarkError(
        'NOT_CONTROLLER',
        `Broker ${broker} was not removed: its vote on the metadata could not be given up in time, because too few of the other brokers with a vote are running. Start them, and try again.`,
      );
    await timeLimit(this.#setup.clock, withdrawn(), SHAPE_LIMIT_MS, late);
    this.#retire(broker);
  }

  #isVoter(broker: number): boolean {
    return this.#controller.quorum.configuration.voters.some(({ id }) => id === broker);
  }

  /** Says which files are missing, if this broker or the cluster cannot start again without them. */
  lossFor(broker: number): string | undefined {
    return this.#setup.directory.lossOf(this.isAlone(broker) ? broker : undefined);
  }

  /** Ends all voters. Rejects with KAFKA_STORAGE_ERROR if one of them could not persist its final state. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const loss = this.#setup.directory.lossOf();
    // The voters must not write either: another cluster may use the directory by now.
    if (loss !== undefined) for (const broker of [...this.#voters.keys()]) this.#retire(broker);
    try {
      await this.#controller.close();
    } catch (cause) {
      throw cause instanceof DiskError ? unwritten(cause) : cause;
    } finally {
      await this.#shaping?.catch(() => undefined);
    }
    if (loss !== undefined) throw new TidemarkError('KAFKA_STORAGE_ERROR', loss);
  }

  /** Whether this broker has the only vote. */
  isAlone(broker: number): boolean {
    const { voters = [] } = this.#controller.quorum.leader?.voter.node.configuration ?? {};
    return voters.length === 1 && voters[0].id === broker;
  }

  /** Whether the broker's voter leads, and the others form a majority without it. */
  #isReplaceable(broker: number): boolean {
    const { quorum } = this.#controller;
    const { running, voters } = quorum.census();
    return quorum.leader?.voter.self.id === broker && running - 1 > voters / 2;
  }

  /** Ends the leading voter of a broker that has ended, after another one has taken over. */
  async #replace(broker: number): Promise<void> {
    if (this.#retiring.has(broker)) await this.#controller.quorum.handOver(broker, HAND_OVER_LIMIT_MS);
    if (this.#retiring.has(broker)) this.#retire(broker);
  }

  #retire(broker: number): void {
    this.#retiring.delete(broker);
    if (this.#voters.delete(broker)) this.#ending.set(broker, this.#controller.quorum.kill(broker));
  }

  async #open(broker: number): Promise<void> {
    const voter = await this.#setup.directory.openVoterFiles(broker);
    this.#voters.set(broker, voter);
    this.#controller.start(voter);
  }

  async #create(clusterId: string): Promise<void> {
    try {
      await this.submit({ type: 'create-cluster', clusterId }, START_LIMIT_MS);
    } catch (cause) {
      if (!isUndecided(cause)) throw cause;
      throw refused(
        this.#fault ?? new Error(`its voters have not elected a leader within ${START_LIMIT_MS} ms.`),
      );
    }
  }

  #tooFew(): string {
    const { voters, absent } = this.#controller.quorum.census();
    return `More than half of its ${voters} voters are needed, and those of brokers ${absent.join(', ')} cannot be used, because their directories are missing, replaced or damaged.`;
  }

  async #shape(brokers: () => readonly number[]): Promise<void> {
    while (!this.#isClosed) {
      const candidates = brokers().map((id): VoterCandidate => {
        const voter = this.#voters.get(id);
        return { id, directoryId: voter?.member.directoryId ?? this.#voterOf(id), isUp: voter !== undefined };
      });
      const leader = this.#controller.quorum.leader?.voter;
      const { voters } = leader?.node.configuration ?? { voters: [] };
      const change =
        leader === undefined ? undefined : nextQuorumChange(voters, candidates, this.#setup.voters);
      if (leader !== undefined && change === undefined) return;
      try {
        if (change !== undefined) {
          await this.#controller.quorum.ask(SHAPE_LIMIT_MS, (voter) =>
            'add' in change ? voter.addVoter(change.add) : voter.removeVoter(change.remove),
          );
          continue;
        }
      } catch {
        // The loop tries again, with the voters as they are then.
      }
      await pause(this.#setup.clock, SHAPE_PAUSE_MS);
    }
  }

  /**
   * Returns the identity of a broker's voter. One that does not run keeps its identity from the
   * configuration, so that it is not replaced.
   */
  #voterOf(broker: number): string {
    const { voters } = this.#controller.quorum.leader?.voter.node.configuration ?? { voters: [] };
    return voters.find(({ id }) => id === broker)?.directoryId ?? '';
  }

  #voterFailed(broker: number, cause: unknown): void {
    this.#fault ??= cause;
    this.#voters.delete(broker);
    this.#notes.push(
      `The voter of broker ${broker} has stopped, because its files could not be written: ${(cause as Error).message}`,
    );
  }
}

function votersIn(directory: DataDirectory): Pick<DataDirectory, 'voters' | 'lostVoters'> {
  try {
    const { voters, lostVoters } = directory;
    return { voters, lostVoters };
  } catch (cause) {
    throw refused(cause);
  }
}

function refused(cause: unknown): TidemarkError {
  const sentence = (cause as Error).message.replace(/\.?$/, '.');
  const remedy = cause instanceof DiskError ? helpFor(cause) : 'Restore the directories from a copy';
  return new TidemarkError(
    'DATA_DIRECTORY_INVALID',
    `The metadata of the cluster cannot be used: ${sentence} Nothing was changed. ${remedy}, and start again.`,
    { cause },
  );
}

function unwritten(cause: DiskError): TidemarkError {
  return new TidemarkError(
    'KAFKA_STORAGE_ERROR',
    `The cluster is closed, but the final state of its metadata could not be written: ${cause.message}. Check that directory. The next start verifies the files in it.`,
    { cause },
  );
}
