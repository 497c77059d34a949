// What the simulator shows to its checkers. Each checker tests one invariant.

import type { LogPosition, Voter } from '../../src/engine/coordinator/metadata/voter.ts';
import type { Member, Persist, RaftEntry, RaftMessage, Snapshot } from '../../src/engine/core/raft/index.ts';
import type { QuorumState } from '../../src/engine/log/quorum-store.ts';
import type { Call } from './call.ts';
import type { DurableModel } from './durable-model.ts';
import type { SimMachine } from './sim-machine.ts';

export interface NodeView {
  readonly id: number;
  readonly member: Member;
  /** Undefined while it is down or opens its files. */
  readonly voter: Voter | undefined;
  readonly machine: SimMachine | undefined;
  /** What its files must hold. */
  readonly durable: DurableModel;
}

export interface WorldView {
  readonly nowMs: number;
  readonly nodes: readonly NodeView[];
  /** The voters according to the leader. None without a leader. */
  voters(): readonly NodeView[];
  /** The model of a directory, also of a lost one. */
  durableOf(member: Member): DurableModel | undefined;
  /** The first violation ends the run. */
  violate(invariant: string, detail: string): void;
}

export interface Observer {
  /** The invariant in one sentence. */
  readonly invariant: string;
  /** A voter has read its files, and is about to run. */
  opened?(node: NodeView, state: QuorumState): void;
  persisted?(node: NodeView, persist: Persist): void;
  sent?(node: NodeView, message: RaftMessage): void;
  /** `voter` is undefined for a snapshot with which a voter begins. */
  applied?(node: NodeView, entry: RaftEntry): void;
  installed?(node: NodeView, snapshot: Snapshot): void;
  compacted?(node: NodeView, index: number, data: Uint8Array): void;
  stepped?(node: NodeView, voter: Voter): void;
  called?(call: Call): void;
  /** A request of a client has succeeded. */
  succeeded?(call: Call, place: LogPosition): void;
  failed?(call: Call, isUnknown: boolean): void;
  /** All faults have ended, and the voters have recovered. */
  ended?(): void;
}

export function nameOf({ id, directoryId }: Member): string {
  return `${id}${directoryId.slice(-1)}`;
}
