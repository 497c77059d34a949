// Compares what a cluster serves, stores and reports with the ledgers.

import type { RecoveryReport } from '../../../src/engine/common/status-types.ts';
import type { Isolation } from '../../../src/engine/common/types.ts';
import { METADATA_TOPIC } from '../../../src/engine/core/metadata/topic-name.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { readRecordCount } from '../../../src/engine/log/batch/record-batch.ts';
import type { Dice } from '../dice.ts';
import { type Copy, covers, describeCopies, lostFilesOn, offsetsIn, wholeUpTo } from './copies.ts';
import type { Ledger } from './ledger.ts';
import type { Machine } from './machine.ts';
import { BrokenPromise } from './promises.ts';

export class Checker {
  readonly counts = { repaired: 0, cut: 0, lost: 0 };
  readonly #machine: Machine;
  readonly #dice: Dice;
  readonly #seenReports = new Set<RecoveryReport>();

  constructor(machine: Machine, dice: Dice) {
    this.#machine = machine;
    this.#dice = dice;
  }

  /** Reads from the leaders, which may not have noticed their faults yet. */
  async readLeaders(): Promise<void> {
    for (const ledger of this.#machine.ledgers)
      await this.#read(ledger, 'read_committed').catch((error) => {
        // The repair of batches without a readable copy is postponed.
        if (!ledger.lacksCopies || error.cause?.code !== 'CORRUPT_MESSAGE') throw error;
      });
  }

  /** Reads from every replica. Whichever of them leads next must serve the same. */
  async readReplicas(): Promise<void> {
    for (const ledger of this.#machine.ledgers)
      for (const broker of this.#machine.plan.brokers) {
        if (ledger.topic === 'transactions') await this.#read(ledger, 'read_uncommitted', broker);
        const end = await this.#read(ledger, 'read_committed', broker);
        if (end < ledger.end)
          throw new BrokenPromise(
            'served',
            `'${ledger.topic}' ends at ${end} of ${ledger.end} for readers of broker ${broker}`,
          );
      }
  }

  async awaitRepairs(): Promise<void> {
    for (const ledger of this.#machine.ledgers) await this.#machine.until(() => this.#obstacleOf(ledger));
    await this.#machine.until(() => this.#obstacleOfVoters());
  }

  /** Checks the repaired logs, and what the user was told about them. */
  settle(): void {
    const machine = this.#machine;
    for (const ledger of machine.ledgers) {
      const { log, brokerId } = machine.leaderOf(ledger.topic) as Replica;
      const copies = machine
        .copiesOf(ledger.topic)
        .filter(({ from, to }) => to > log.logStart && from < log.leo);
      const ofLeader = copies.filter(({ broker }) => broker === brokerId);
      const holes = copies.filter(({ isHole }) => isHole);
      machine.note(`'${ledger.topic}' is whole on broker ${brokerId}: ${describeCopies(ofLeader)}`);
      ledger.settle({ from: log.logStart, to: log.leo }, ofLeader, holes);
      this.#checkLostFiles(ledger, holes);
      this.#checkReports(ledger, holes);
    }
  }

  #obstacleOf(ledger: Ledger): string | undefined {
    const machine = this.#machine;
    const { topic } = ledger;
    const leader = machine.leaderOf(topic);
    if (leader?.info.isr.length !== machine.plan.brokers.length || leader.hwm < leader.log.leo)
      return JSON.stringify(machine.cluster.status().topics.find(({ name }) => name === topic)?.partitions);
    const { logStart, leo } = leader.log;
    const all = machine.copiesOf(topic).filter((copy) => ledger.mayHave(copy));
    for (const { brokerId: broker, log } of machine.replicasOf(topic)) {
      const copies = all.filter((copy) => copy.broker === broker);
      // An interrupted deletion may have reached only this replica.
      const end = wholeUpTo(copies, Math.max(logStart, Math.min(log.logStart, ledger.start.most)));
      if (end < leo)
        return `'${topic}' is whole up to ${end} of ${leo} on broker ${broker}: ${describeCopies(machine.copiesOf(topic, [broker]))}`;
    }
    const holes = all.filter(({ isHole }) => isHole);
    const empty = all.filter(({ bytes, isHole }) => !isHole && readRecordCount(bytes, 0) === 0);
    // A documented limit: the search for a hole's copies skips the rest of a range that some replica has compacted away.
    const isSkipped = (broker: number, offset: number): boolean =>
      topic === 'compacted' &&
      holes.some((hole) => hole.broker === broker && covers(hole, offset - 1)) &&
      empty.some((copy) => covers(copy, offset - 1) && covers(copy, offset));
    const unused = all.find(
      ({ from, bytes, isHole }) =>
        !isHole &&
        from >= logStart &&
        readRecordCount(bytes, 0) > 0 &&
        holes.some((hole) => covers(hole, from) && !isSkipped(hole.broker, from)),
    );
    return unused && `'${topic}' has a hole at ${unused.from}, although broker ${unused.broker} has a copy`;
  }

  #obstacleOfVoters(): string | undefined {
    const machine = this.#machine;
    const logs = machine.plan.brokers.map((broker) => machine.copiesOf(METADATA_TOPIC, [broker]));
    const short = logs.findIndex(
      (copies) => wholeUpTo(copies, 1) <= machine.cluster.coordinator.image.offset,
    );
    return short === -1 ? undefined : `voter ${short + 1} has only ${describeCopies(logs[short])}`;
  }

  #checkLostFiles(ledger: Ledger, holes: readonly Copy[]): void {
    const machine = this.#machine;
    const files = machine.plan.brokers.flatMap((broker) => lostFilesOn(machine.diskOf(broker), ledger.topic));
    for (const file of files) ledger.checkReportedLoss(file);
    const silent = ledger.lossesIn(holes).find((offset) => !ledger.isReported(offset));
    if (silent !== undefined)
      throw new BrokenPromise('reported', `'${ledger.topic}' has no .lost file for ${silent}`);
    if (files.length > 0 && machine.cluster.health().durable.ok)
      throw new BrokenPromise('reported', 'health() ignores a .lost file');
  }

  #checkReports(ledger: Ledger, holes: readonly Copy[]): void {
    for (const report of this.#machine.cluster.recovery) {
      const { topic, broker, action, fromOffset: from, toOffset: to } = report;
      if (topic !== ledger.topic || action === 'reported' || this.#seenReports.has(report)) continue;
      this.#seenReports.add(report);
      this.counts[action]++;
      if (action === 'lost') ledger.checkReportedLoss({ from, to });
      const lost = ledger.lossesIn(holes.filter((hole) => hole.broker === broker));
      const isHole = (offset: number): boolean => lost.includes(offset) && !ledger.diverged.has(offset);
      if (action === 'repaired' && from < to && offsetsIn({ from, to }).every(isHole))
        throw new BrokenPromise(
          'reported',
          `broker ${broker} calls the hole at ${from} of '${topic}' repaired`,
        );
    }
  }

  /** Returns the offset at which the log ends for this reader. */
  async #read(ledger: Ledger, isolation: Isolation, broker?: number): Promise<number> {
    const { cluster } = this.#machine;
    const { leo = ledger.end } = this.#machine.leaderOf(ledger.topic)?.log ?? {};
    for (let offset = Math.min(ledger.start.most, leo); ; ) {
      // Small reads begin within segments, and so use the indexes.
      const options = { partition: 0, offset, isolation, broker, maxBytes: this.#dice.pick([4_096, 65_536]) };
      const { records, nextOffset, hwm } = await cluster.read(ledger.topic, options).catch((error) => {
        throw new BrokenPromise(
          'served',
          `${JSON.stringify(options)}: ${error.code}: ${error.message}`,
          error,
        );
      });
      ledger.checkRead(records, { from: offset, to: nextOffset }, isolation);
      if (nextOffset >= hwm || nextOffset === offset) return nextOffset;
      offset = nextOffset;
    }
  }
}
