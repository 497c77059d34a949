// The metadata of a cluster, without a controller: decides on commands, and applies their records.

import * as assert from 'uvu/assert';
import { topicDefaults } from '../../../../src/engine/common/config.ts';
import type { ErrorCode } from '../../../../src/engine/common/errors.ts';
import type { MeasuredLoad } from '../../../../src/engine/core/balance/broker-loads.ts';
import { apply } from '../../../../src/engine/core/metadata/apply.ts';
import type {
  Command,
  CommandResult,
  DecisionContext,
  TopicPolicy,
} from '../../../../src/engine/core/metadata/commands.ts';
import { decide } from '../../../../src/engine/core/metadata/controller.ts';
import {
  emptyImage,
  type MetadataImage,
  type MetadataPartition,
} from '../../../../src/engine/core/metadata/image.ts';
import type { MetadataRecord } from '../../../../src/engine/core/metadata/records.ts';
import type { LogEnd } from '../../../../src/engine/core/metadata/startup-election.ts';
import { rejection } from '../../client/error-assertions.ts';

/** A recognizable id of 22 characters. */
export function uuidOf(text: string): string {
  return text.padEnd(22, '_');
}

export function directoryOf(broker: number): string {
  return uuidOf(`directory-${broker}`);
}

/** The context of decisions. All brokers live and have all logs, except as the test says. */
export class TestWorld implements DecisionContext {
  readonly dead = new Set<number>();
  readonly emptied = new Set<number>();
  /** Maps each broker to the free bytes of its disk. Default: no end. */
  readonly free = new Map<number, number>();
  readonly loads = new Map<number, MeasuredLoad>();
  /** `broker partition`. */
  readonly closedLogs = new Set<string>();
  /** By `broker partition`. */
  readonly logEnds = new Map<string, LogEnd>();
  /** The partitions that are being created. */
  readonly hidden = new Set<number>();
  readonly defaults = topicDefaults('os');
  topicPolicy: TopicPolicy | undefined;
  #uuids = 0;

  isAlive(broker: number): boolean {
    return !this.dead.has(broker);
  }

  freeBytes(broker: number): number {
    return this.free.get(broker) ?? Number.POSITIVE_INFINITY;
  }

  loadOf(broker: number): MeasuredLoad {
    return this.loads.get(broker) ?? { bytes: 0, bytesPerSecond: 0 };
  }

  isDraining(broker: number): boolean {
    return this.emptied.has(broker);
  }

  isHidden(partition: number): boolean {
    return this.hidden.has(partition);
  }

  hasLog(broker: number, partition: number): boolean {
    return !this.closedLogs.has(`${broker} ${partition}`);
  }

  logEnd(broker: number, partition: number): LogEnd {
    return this.logEnds.get(`${broker} ${partition}`) ?? { leo: 0, lastEpoch: 0 };
  }

  newUuid(): string {
    this.#uuids += 1;
    return uuidOf(`uuid-${this.#uuids}`);
  }
}

/** Applies every decision at once, as a single controller does. */
export class TestCluster {
  readonly world = new TestWorld();
  image: MetadataImage = emptyImage;
  /** Every entry of the log. */
  readonly entries: (readonly MetadataRecord[])[] = [];

  /** Starts with brokers 1, 2, ..., all active: a number of them, or one for each rack. */
  constructor(brokers: number | readonly (string | null)[] = 3, clusterId = 'test') {
    this.run({ type: 'create-cluster', clusterId });
    const racks = typeof brokers === 'number' ? Array.from({ length: brokers }, () => null) : brokers;
    if (racks.length > 0) this.start(racks);
  }

  start(racks: readonly (string | null)[]): void {
    const registrations = racks.map((rack, n) => ({ broker: n + 1, directoryId: directoryOf(n + 1), rack }));
    this.run({ type: 'start-cluster', brokers: registrations, found: new Map() });
  }

  /** Decides on a command and applies its records. */
  run<Each extends Command>(command: Each): CommandResult<Each> {
    const decision = decide(this.image, command, this.world);
    if (decision.rejection !== undefined) throw decision.rejection;
    this.commit(decision.records);
    return decision.result;
  }

  commit(records: readonly MetadataRecord[]): void {
    if (records.length === 0) return;
    this.entries.push(records);
    this.image = apply(this.image, records, this.image.offset + 1, 1);
  }

  /** Checks that the command is rejected with this code, and changes nothing. */
  rejects(command: Command, code: ErrorCode, message?: RegExp): void {
    const decision = decide(this.image, command, this.world);
    assert.ok(
      rejection(code, message)(decision.rejection),
      `expected ${code} ${message ?? ''}, got ${decision.rejection?.code} ${decision.rejection?.message}`,
    );
    assert.equal(decision.records, []);
  }

  /** The records that a command would write. */
  recordsOf(command: Command): readonly MetadataRecord[] {
    const decision = decide(this.image, command, this.world);
    if (decision.rejection !== undefined) throw decision.rejection;
    return decision.records;
  }

  createTopic(name = 't', assignments: readonly (readonly number[])[] = [[1, 2, 3]]): void {
    this.run({ type: 'create-topic', name, assignments });
  }

  epochOf(broker: number): number {
    return this.image.broker(broker)?.epoch as number;
  }

  fence(broker: number): void {
    this.world.dead.add(broker);
    this.run({ type: 'fence-broker', broker, epoch: this.epochOf(broker) });
  }

  unfence(broker: number): void {
    this.world.dead.delete(broker);
    this.run({ type: 'unfence-broker', broker, epoch: this.epochOf(broker) });
  }

  /** A broker registers again, as after the end of its thread. */
  register(broker: number, directoryId = directoryOf(broker)): void {
    this.world.dead.add(broker);
    this.run({ type: 'register-broker', broker, directoryId, rack: null });
    this.world.dead.delete(broker);
  }

  partition(topic = 't', index = 0): MetadataPartition {
    return this.image.partitionOf(topic, index) as MetadataPartition;
  }

  /** The leader and the ISR. */
  partitionState(topic = 't', index = 0): [number, readonly number[]] {
    const { leader, isr } = this.partition(topic, index);
    return [leader, isr];
  }

  /** A proposal of the present leader, with the present epochs. */
  proposal(isr: readonly number[], changed: object = {}): Command {
    const { id, leader, epoch, partitionEpoch } = this.partition();
    return {
      type: 'alter-isr',
      broker: leader,
      epoch: this.epochOf(leader),
      partition: id,
      leaderEpoch: epoch,
      partitionEpoch,
      isr: isr.map((broker) => ({ broker, epoch: this.epochOf(broker) })),
      ...changed,
    };
  }
}
