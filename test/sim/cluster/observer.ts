// What the simulated cluster shows to its checkers. Each checker tests one invariant.

import type { Broker } from '../../../src/engine/broker/broker.ts';
import type { Isolation } from '../../../src/engine/common/types.ts';
import type { MetadataPartition } from '../../../src/engine/core/metadata/image.ts';
import type { Canon } from './canon.ts';
import type { Plan } from './plan.ts';

/** The topic that clients use. Others are only created and deleted. */
export const TOPIC = 't';

export interface BrokerView {
  readonly id: number;
  /** Unique for each thread. */
  readonly incarnation: number;
  readonly broker: Broker;
}

/** An acknowledged batch. */
export interface Acknowledged {
  readonly partition: number;
  readonly baseOffset: number;
  readonly ids: readonly string[];
  readonly acks: 1 | -1;
  /** The leader epoch of the request. */
  readonly epoch: number;
}

export interface ReadRecord {
  readonly reader: string;
  readonly partition: number;
  readonly offset: number;
  readonly id: string;
  readonly isolation: Isolation;
}

/** A broker's response with records. */
export interface Fetched {
  readonly reader: string;
  readonly partition: number;
  /** The requested offset, and the one after the last batch. */
  readonly offset: number;
  readonly nextOffset: number;
  readonly hwm: number;
  readonly requestedAtMs: number;
  /** The epoch of the leader that was asked, or ANY_EPOCH for any replica. */
  readonly epoch: number;
}

export interface WorldView {
  readonly nowMs: number;
  readonly plan: Plan;
  /** The committed records, according to the leaders. */
  readonly canon: Canon;
  /** The running brokers. */
  brokers(): readonly BrokerView[];
  /** The partitions in the metadata. None while no cluster runs. */
  partitions(): readonly MetadataPartition[];
  /** Whether a fault has deleted the broker's records. It need not have any until it is in sync again. */
  mayFail(broker: number, partition: number): boolean;
  /** The first violation ends the run. */
  violate(invariant: string, detail: string): void;
}

export interface Observer {
  /** The invariant in one sentence. */
  readonly invariant: string;
  /**
   * A thread has done something, and may have died in the middle of it. Called for all threads before
   * stepped().
   */
  moved?(view: BrokerView): void;
  /** A thread has done something, and is still running. */
  stepped?(view: BrokerView): void;
  /** The metadata of a partition has changed. `before` is undefined for a new partition. */
  changed?(partition: MetadataPartition, before: MetadataPartition | undefined): void;
  /** The coordinator has taken a step, and this broker is fenced. */
  fenced?(broker: number): void;
  acknowledged?(batch: Acknowledged): void;
  /** A send has failed, and its error says that the record was not written. */
  rejected?(id: string): void;
  fetched?(response: Fetched): void;
  /** A consumer has delivered a record. */
  read?(record: ReadRecord): void;
  /** A consumer was told to continue at this offset. */
  sought?(reader: string, partition: number, offset: number): void;
  /** A consumer has not found this offset, and continues at the start of the log. */
  reset?(reader: string, partition: number, offset: number): void;
  /** The deletion of all records below the offset was acknowledged. */
  deleted?(partition: number, offset: number): void;
  /** The marker of a transaction was acknowledged in this partition. `offsets` are those of its records there. */
  transactionEnded?(partition: number, offsets: readonly number[], isCommit: boolean): void;
  /** The whole process has ended, with all brokers. */
  processEnded?(): void;
  /** All faults have ended, and the cluster has recovered. */
  ended?(): void;
}
