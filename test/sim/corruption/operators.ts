// What operators and whole disks do to a cluster with a topic and a queue. Every acknowledged record has two copies, so
// a fault of one broker loses none, unless that broker leads while the others are down.
import {
  CHECKPOINT_INTERVAL_MS,
  MIN_SEGMENT_BYTES,
  READ_RETRY_MS,
} from '../../../src/engine/common/limits.ts';
import { encodeClusterFile } from '../../../src/engine/data-directory/cluster-file.ts';
import { readChecked, replaceFileNow } from '../../../src/engine/log/files/checkpoint-files.ts';
import { CLUSTER_FILE, partitionDirectoriesIn } from '../../../src/engine/log/files/file-names.ts';
import { QUORUM_DIRECTORY } from '../../../src/engine/log/quorum-store.ts';
import { isInSync, numbered, partitionOf, recordsOf, stateOf, text } from '../../cluster/helpers.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import type { Dice } from '../dice.ts';
import { EMPTY_DISK } from '../files/faults.ts';
import { type Copy, checkpointedEnd, lostFilesOn, savedCopiesOn } from './copies.ts';
import type { Machine } from './machine.ts';
import { BrokenPromise } from './promises.ts';

const TOPICS = ['t', 'q'];
/** The segments, without and with the files that repairs write. */
const SEGMENTS = [/^[tq]-0\..*\.log$/, /^[tq]-0\..*\.log/];

export class OperatorRun {
  readonly counts = { older: 0, backup: 0, deleted: 0, unreadable: 0, readOnly: 0, kept: 0 };
  readonly #machine: Machine;
  readonly #dice: Dice;
  /** The acknowledged records by offset, and the ids of the acknowledged jobs. */
  readonly #records = new Map<number, string>();
  readonly #jobs = new Set<string>();
  /** The batches that each replica had below its `end` when the fault came. */
  #committed: (Copy & { topic: string })[] = [];
  #mayLose = false;
  #written = 0;

  constructor(machine: Machine, dice: Dice) {
    this.#machine = machine;
    this.#dice = dice;
    machine.topics = TOPICS;
  }

  async perform(rounds: number): Promise<void> {
    const machine = this.#machine;
    await machine.start();
    await machine.cluster.admin.createTopic('t', { config: { 'segment.bytes': MIN_SEGMENT_BYTES } });
    const faults = ['unreadable', 'older', 'older', 'backup', 'deleted', 'readOnly'] as const;
    for (let round = 0; round < rounds && !this.#mayLose; round++) {
      const fault = machine.plan.brokers.length === 1 ? faults[0] : this.#dice.pick(faults);
      const victim = this.#dice.pick(machine.plan.brokers);
      await this.#write();
      await this.#awaitCheckpoints();
      machine.note(`fault '${fault}' of broker ${victim}`);
      this.counts[fault]++;
      if (fault === 'older' || fault === 'backup') await this.#putBack(victim, fault === 'backup');
      else if (fault === 'deleted') await this.#delete(victim);
      else if (fault === 'unreadable') await this.#failReads(victim);
      else await this.#makeReadOnly(victim);
      await this.#recover();
      await this.#check();
    }
  }

  async #write(): Promise<void> {
    const { cluster } = this.#machine;
    const [producer, queue] = [cluster.producer(), cluster.queue('q')];
    for (let left = this.#dice.below(5); left >= 0; left--) {
      const records = numbered(10, this.#dice.pick([20, 800]), this.#written);
      this.#written += records.length;
      for (const [n, { offset }] of (await producer.sendBatch('t', records)).entries())
        this.#records.set(offset, `${records[n].value}`);
      this.#jobs.add(await queue.send(records[0].value));
    }
    await Promise.all([producer.close(), queue.close()]);
  }

  #awaitCheckpoints(): Promise<void> {
    return this.#machine.pause(CHECKPOINT_INTERVAL_MS + 1_000);
  }

  #noteCommitted(): void {
    const machine = this.#machine;
    this.#committed = TOPICS.flatMap((topic) =>
      machine
        .copiesOf(topic)
        .filter(({ broker, to }) => to <= checkpointedEnd(machine.diskOf(broker), topic))
        .map((copy) => ({ ...copy, topic })),
    );
  }

  /** Replaces the victim's directory by an earlier copy, after any number of the other brokers have left the ISR. */
  async #putBack(victim: number, isBackup: boolean): Promise<void> {
    const [machine, dice] = [this.#machine, this.#dice];
    const copy = machine.diskOf(victim).clone();
    if (isBackup) markAsBackup(copy);
    await this.#write();
    const others = machine.plan.brokers.filter((id) => id !== victim);
    const stopped = (dice.percent(50) ? others : others.toReversed()).slice(0, dice.below(3));
    for (const [n, broker] of stopped.entries()) {
      await machine.cluster.stopBroker(broker);
      if (n === 0 && dice.percent(50)) await this.#write();
    }
    await this.#awaitCheckpoints();
    const staysUp = dice.percent(40);
    if (staysUp) await machine.cluster.faults.kill(victim);
    else if (dice.percent(50)) await machine.stop();
    else machine.end(dice.pick(['kill', 'power loss'] as const));
    machine.host.storage.restore(new Map([[victim, copy]]));
    this.#noteCommitted();
    this.#mayLose = staysUp && stopped.length === 2 && !isBackup;
    const files = copy.snapshot();
    if (!staysUp) await machine.start();
    else for (const broker of [victim, ...stopped.toReversed()]) await this.#tryRestart(broker);
    if (!isBackup) return;
    await this.#awaitCheckpoints();
    const after = machine.diskOf(victim).snapshot();
    if (
      stateOf(machine.cluster, victim) === 'running' ||
      [...files].some(([path, bytes]) => !after.get(path)?.equals(bytes))
    )
      throw new BrokenPromise('untouched', `broker ${victim} has used the directory of a backup`);
    machine.host.storage.wipe(victim);
    this.#noteCommitted();
  }

  async #delete(victim: number): Promise<void> {
    const disk = this.#machine.diskOf(victim);
    const directory = this.#dice.pick(['', QUORUM_DIRECTORY, ...partitionDirectoriesIn(disk.list(''))]);
    if (directory === '') EMPTY_DISK.inject(disk, '');
    else disk.remove(directory);
    this.#noteCommitted();
    await this.#write();
    await this.#awaitCheckpoints();
    // A simulated voter has no copy of its files in memory, so it notices their loss only with its next write.
    await this.#machine.cluster.admin
      .createTopic(`after-${this.#written}`, { replicationFactor: 1 })
      .catch(() => undefined);
    await this.#awaitCheckpoints();
  }

  /** Reads fail on one disk or on all, while the cluster runs or starts. */
  async #failReads(victim: number): Promise<void> {
    const [machine, dice] = [this.#machine, this.#dice];
    const brokers = dice.percent(70) ? machine.plan.brokers : [victim];
    const durationMs = dice.pick([200, 200, 4_000, 4_000, READ_RETRY_MS - 10_000, READ_RETRY_MS + 15_000]);
    // After the minute, a queue may not get its jobs back.
    const isLong = durationMs > READ_RETRY_MS;
    const setUnreadable = (paths: RegExp | undefined): void => {
      for (const broker of brokers) machine.diskOf(broker).unreadablePaths = paths;
    };
    this.#noteCommitted();
    if (dice.percent(50)) machine.end(dice.pick(['kill', 'power loss'] as const));
    setUnreadable(isLong ? /^t-0\..*\.log$/ : dice.pick(SEGMENTS));
    const used = machine.isUp ? this.#readAll().catch(() => undefined) : machine.start();
    await Promise.all([used, machine.wait(durationMs).then(() => setUnreadable(undefined))]);
    if (!isLong) return;
    // The holes were reported, and the scrubber fills them from the `.lost` files.
    await machine.until(() => TOPICS.find((topic) => machine.copiesOf(topic).some(({ isHole }) => isHole)));
    await this.#recover();
    for (const broker of brokers) machine.diskOf(broker).remove('corrupt');
  }

  /** The victim's disk becomes read-only, and has the only intact copy of a batch. */
  async #makeReadOnly(victim: number): Promise<void> {
    const machine = this.#machine;
    this.#noteCommitted();
    if (this.#dice.percent(50)) await machine.stop();
    const { from } = this.#dice.pick(machine.copiesOf('t'));
    for (const { broker, path, position, bytes } of machine
      .copiesOf('t')
      .filter((copy) => copy.from === from))
      if (broker !== victim) machine.diskOf(broker).flipBit(path, 8 * (position + bytes.length) - 1);
    machine.diskOf(victim).isReadOnly = true;
    if (!machine.isUp) await machine.start();
    await this.#write();
    await machine.until(() => {
      const copies = machine.copiesOf('t').filter((copy) => copy.from === from && !copy.isHole);
      return copies.length < machine.plan.brokers.length ? `the batch at ${from} is not repaired` : undefined;
    });
    machine.diskOf(victim).isReadOnly = false;
  }

  #tryRestart(broker: number): Promise<void> {
    return this.#machine.cluster.startBroker(broker).catch((error) => this.#machine.note(`${error.message}`));
  }

  async #recover(): Promise<void> {
    const machine = this.#machine;
    const { cluster, plan } = machine;
    for (const broker of plan.brokers) await this.#tryRestart(broker);
    await machine.until(() => {
      const { topics, brokers, quorum } = cluster.status();
      const isWhole = TOPICS.every(
        (topic) => isInSync(cluster, topic) && partitionOf(cluster, 0, topic).leader !== -1,
      );
      const { coordinator } = cluster;
      const ends = [...coordinator.metadataLogEnds.values()];
      const isCurrent =
        ends.every((end) => end >= quorum.offset) && quorum.voters.length === plan.brokers.length;
      return isWhole && isCurrent ? undefined : JSON.stringify({ topics, brokers, quorum });
    });
    await this.#awaitCheckpoints();
  }

  async #readAll() {
    const queue = this.#machine.cluster.queue('q');
    try {
      const jobs = Promise.all([...this.#jobs].map((id) => queue.get(id)));
      return await Promise.all([recordsOf(this.#machine.cluster), jobs]);
    } finally {
      await queue.close();
    }
  }

  async #check(): Promise<void> {
    const machine = this.#machine;
    const hasLostFile = (broker: number, topic: string): boolean =>
      lostFilesOn(machine.diskOf(broker), topic).length > 0;
    for (const topic of TOPICS)
      for (const broker of machine.plan.brokers) {
        const found = [
          ...machine.copiesOf(topic, [broker]),
          ...savedCopiesOn(machine.diskOf(broker), broker, topic),
        ];
        const { logStart } = partitionOf(machine.cluster, 0, topic);
        const gone = this.#committed.find(
          (copy) =>
            copy.topic === topic &&
            copy.broker === broker &&
            copy.to > logStart &&
            !found.some(({ bytes }) => bytes.equals(copy.bytes)),
        );
        if (gone !== undefined)
          throw new BrokenPromise('kept', `broker ${broker} has dropped offset ${gone.from} of '${topic}'`);
        if (!hasLostFile(broker, topic)) continue;
        this.counts.kept++;
        if (!this.#mayLose)
          throw new BrokenPromise('noFalseLoss', `broker ${broker} has a .lost file of '${topic}'`);
        const isReported = machine.cluster.recovery.some(
          (each) => each.broker === broker && each.action === 'lost',
        );
        if (!isReported || machine.cluster.health().durable.ok)
          throw new BrokenPromise('reported', `broker ${broker} is silent`);
      }
    if (this.#mayLose) return;
    const [records, jobs] = await this.#readAll();
    const served = new Map(records.map(({ offset, value }) => [offset, text(value)]));
    const [offset] = [...this.#records].find(([at, value]) => served.get(at) !== value) ?? [];
    if (offset !== undefined) throw new BrokenPromise('served', `'t' lacks offset ${offset}`);
    if (jobs.some((job) => job?.state !== 'waiting' || job.value === undefined))
      throw new BrokenPromise('served', `the jobs are ${jobs.map((job) => job?.state)}`);
  }
}

/** Simulated disks have no hard links, and so no real backups. */
function markAsBackup(disk: FaultyDisk): void {
  const cluster = JSON.parse(readChecked(disk, CLUSTER_FILE) as string);
  replaceFileNow(
    disk,
    CLUSTER_FILE,
    encodeClusterFile({ ...cluster, isBackup: true, cutId: 'a backup point' }),
  );
  disk.writeBack();
}
