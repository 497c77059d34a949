import { clusterConfig } from '../../../src/engine/common/cluster-config.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { decodeShardRecord, encodeShardRecord } from '../../../src/groups/broker/shard-records.ts';
import { matchTopics } from '../../../src/groups/broker/topic-pattern.ts';
import { GroupShard, type ShardRecord } from '../../../src/groups/core/group-shard.ts';
import type { GroupError } from '../../../src/groups/core/membership.ts';
import { steadyClock } from '../../engine/coordinator/environment-fixtures.ts';
import type { Dice } from '../../sim/dice.ts';

const TICK_MS = 100;
const APPEND_TIMEOUT_MS = 1_000;
/** Of members in the newer protocol. */
export const SIMULATED_SESSION_MS = 5_000;

interface Batch {
  readonly records: readonly ReturnType<typeof encodeShardRecord>[];
  readonly done: (error: GroupError, nowMs: number) => void;
  hasResponse: boolean;
}

/** A planted fault: the invariants have to detect it. */
export type PlantedFault =
  | 'acknowledges before the commit'
  | 'never ticks'
  | 'forgets sessions in a failover';

/**
 * The partition that stores the group, and the shard of its leader. Appends are rejected, slow or fail,
 * although the record is committed later. After a failover a part of what was not committed is gone.
 */
export class SimulatedLog {
  /** Undefined while a new leader loads the partition. */
  shard: GroupShard | undefined;
  areFaultsOver = false;
  failovers = 0;
  readonly #clock: Clock;
  readonly #dice: Dice;
  readonly #fault: PlantedFault | undefined;
  #batches: Batch[] = [];
  #committed = 0;
  #lastCommitMs = 0;
  #names = 0;

  constructor(clock: Clock, dice: Dice, fault?: PlantedFault) {
    this.#clock = clock;
    this.#dice = dice;
    this.#fault = fault;
    this.#load();
    if (fault !== 'never ticks') clock.every(TICK_MS, () => this.shard?.tick(clock.nowMs()));
  }

  failOver(): void {
    const lost = this.#batches.splice(
      this.#committed + this.#dice.below(this.#batches.length - this.#committed + 1),
    );
    const pending = [...this.#batches, ...lost].filter(({ hasResponse }) => !hasResponse);
    this.#committed = this.#batches.length;
    this.failovers++;
    this.shard?.end(this.#clock.nowMs());
    this.shard = undefined;
    for (const batch of pending) this.#respond(batch, 'NOT_COORDINATOR');
    const { failovers } = this;
    this.#clock.schedule(this.#dice.below(1_000), () => {
      if (failovers === this.failovers) this.#load();
    });
  }

  #load(): void {
    const shard = new GroupShard({
      ...clusterConfig(undefined).groups,
      initialRebalanceDelayMs: 0,
      groupMaxSize: 100,
      offsetsRetentionMs: Number.POSITIVE_INFINITY,
      consumerHeartbeatMs: 500,
      consumerAssignmentMs: 20,
      consumerSessionMs: SIMULATED_SESSION_MS,
      matchTopics: (pattern, names) => matchTopics(pattern, names, () => 0),
      newMemberName: () => String(++this.#names),
      append: (records, done) => this.#append(records, done),
    });
    for (const { records } of this.#batches)
      for (const { key, value } of records)
        shard.replay(decodeShardRecord(key, value, steadyClock) as ShardRecord);
    if (this.#fault !== 'forgets sessions in a failover') shard.finishLoading(this.#clock.nowMs());
    this.shard = shard;
  }

  #append(records: readonly ShardRecord[], done: Batch['done']): void {
    const nowMs = this.#clock.nowMs();
    if (!this.areFaultsOver && this.#dice.percent(2)) {
      done('COORDINATOR_NOT_AVAILABLE', nowMs);
      return;
    }
    const batch = {
      records: records.map((record) => encodeShardRecord(record, steadyClock)),
      done,
      hasResponse: false,
    };
    this.#batches.push(batch);
    const isSlow = !this.areFaultsOver && this.#dice.percent(3);
    const delayMs = this.#dice.below(isSlow ? 3 * APPEND_TIMEOUT_MS : 30);
    this.#lastCommitMs = Math.max(this.#lastCommitMs, nowMs + delayMs);
    if (this.#fault === 'acknowledges before the commit') this.#respond(batch, 'NONE');
    this.#clock.schedule(this.#lastCommitMs - nowMs, () => {
      const index = this.#batches.indexOf(batch);
      this.#committed = Math.max(this.#committed, index + 1);
      if (index >= 0) this.#respond(batch, 'NONE');
    });
    this.#clock.schedule(APPEND_TIMEOUT_MS, () => this.#respond(batch, 'COORDINATOR_NOT_AVAILABLE'));
  }

  #respond(batch: Batch, error: GroupError): void {
    if (batch.hasResponse) return;
    batch.hasResponse = true;
    batch.done(error, this.#clock.nowMs());
  }
}
