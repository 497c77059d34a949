import type { GroupShard } from '../../../src/groups/core/group-shard.ts';
import type { GroupError, JoinResult, MemberIdentity } from '../../../src/groups/core/membership.ts';
import type { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';
import type { Dice } from '../../sim/dice.ts';
import type { GroupChecker } from './group-checker.ts';
import { GROUP, protocolsOf } from './group-fixtures.ts';
import type { SimulatedLog } from './simulated-log.ts';

export const PARTITIONS = 6;
export const SESSION_MS = 5_000;
/** Long enough for a restart. */
export const STATIC_SESSION_MS = 20_000;
export const REBALANCE_MS = 8_000;
const HEARTBEAT_MS = 1_000;
const COMMIT_MS = 300;
const RETRY_MS = 50;

export interface MemberWorld {
  readonly clock: FakeClock;
  readonly dice: Dice;
  readonly log: SimulatedLog;
  readonly checker: GroupChecker;
}

/**
 * A consumer: it joins, assigns the partitions if it leads, sends heartbeats, and commits ever higher
 * offsets.
 */
export class SimulatedMember {
  readonly instanceId: string | null;
  readonly #world: MemberWorld;
  #memberId = '';
  #generation = -1;
  #state: 'joining' | 'stable' | 'gone' = 'joining';
  #partitions: readonly number[] = [];
  /**
   * Whether the coordinator has to know this member: its place is committed, and it has not stalled since.
   */
  #isEntitled = false;
  #stalls = 0;
  /** Requests of one connection arrive in their order. */
  #lastArrivalMs = 0;
  /** It neither sends nor handles anything before. */
  #stalledUntilMs = 0;

  constructor(world: MemberWorld, instanceId: string | null = null) {
    this.#world = world;
    this.instanceId = instanceId;
    this.#join();
    const stops = [
      world.clock.every(HEARTBEAT_MS, () => (this.#isGone ? stops[0]() : this.#beat())),
      world.clock.every(COMMIT_MS, () => (this.#isGone ? stops[1]() : this.#commit())),
    ];
  }

  get partitions(): readonly number[] {
    return this.#state === 'stable' ? this.#partitions : [];
  }

  get #isGone(): boolean {
    return this.#state === 'gone';
  }

  get #identity(): MemberIdentity {
    return { memberId: this.#memberId, instanceId: this.instanceId };
  }

  stall(milliseconds: number): void {
    this.#stalledUntilMs = this.#world.clock.nowMs() + milliseconds;
    this.#isEntitled = false;
    this.#stalls++;
  }

  die(): void {
    this.#state = 'gone';
  }

  leave(): void {
    const identity = this.#identity;
    this.#send<readonly GroupError[]>(
      (shard, nowMs, result) => shard.leave(GROUP, [identity], nowMs, result),
      ['NONE'],
      () => undefined,
    );
    this.die();
  }

  #join(): void {
    this.#state = 'joining';
    const request = {
      ...this.#identity,
      clientId: 'c',
      clientHost: '/127.0.0.1',
      sessionTimeoutMs: this.instanceId === null ? SESSION_MS : STATIC_SESSION_MS,
      rebalanceTimeoutMs: REBALANCE_MS,
      protocolType: 'consumer',
      protocols: protocolsOf('range'),
      needsKnownId: true,
    };
    this.#send<Pick<JoinResult, 'error'> & Partial<JoinResult>>(
      (shard, nowMs, result) => shard.join(GROUP, request, nowMs, result),
      { error: 'COORDINATOR_LOAD_IN_PROGRESS' },
      (result) => {
        if (result.error === 'MEMBER_ID_REQUIRED') this.#memberId = result.memberId as string;
        if (result.error === 'NONE') this.#sync(result as JoinResult);
        else this.#joinAfter(result.error);
      },
    );
  }

  #sync({ memberId, generation, leader, members, skipAssignment }: JoinResult): void {
    this.#memberId = memberId;
    this.#generation = generation;
    const stalls = this.#stalls;
    const isLeader = leader === memberId && !skipAssignment;
    const assignments = Array.from(isLeader ? members : [], ({ id }, n) => ({
      memberId: id,
      assignment: Uint8Array.from({ length: PARTITIONS }, (_, p) => p).filter(
        (p) => p % members.length === n,
      ),
    }));
    const request = { ...this.#identity, generation, protocolType: null, protocol: null, assignments };
    this.#send<{ readonly error: GroupError; readonly assignment?: Uint8Array }>(
      (shard, nowMs, result) => shard.sync(GROUP, request, nowMs, result),
      { error: 'COORDINATOR_LOAD_IN_PROGRESS' },
      ({ error, assignment = [] }) => {
        if (error !== 'NONE') {
          this.#joinAfter(error);
          return;
        }
        this.#state = 'stable';
        this.#isEntitled = stalls === this.#stalls;
        this.#partitions = [...assignment];
        this.#world.checker.assigned(generation, this.instanceId ?? memberId, this.#partitions);
      },
    );
  }

  #beat(): void {
    if (this.#state !== 'stable') return;
    const [identity, generation] = [this.#identity, this.#generation];
    this.#send<GroupError>(
      (shard, nowMs, respond) => respond(shard.heartbeat(GROUP, identity, generation, nowMs)),
      'NONE',
      (error) => {
        if (error !== 'NONE' && this.#state === 'stable' && generation === this.#generation)
          this.#joinAfter(error);
      },
    );
  }

  #commit(): void {
    const { checker, dice } = this.#world;
    if (this.#state !== 'stable' || this.#partitions.length === 0) return;
    const partition = dice.pick(this.#partitions);
    const offset = checker.nextOffset();
    const value = { offset, leaderEpoch: 0, metadata: '', committedAtMs: 0 };
    const offsets = [{ topic: 't', partition, value }];
    const commit = { group: GROUP, ...this.#identity, generation: this.#generation, offsets };
    this.#send<GroupError>(
      (shard, nowMs, result) => shard.commit(commit, nowMs, result),
      'COORDINATOR_LOAD_IN_PROGRESS',
      (error) => {
        if (error === 'NONE') checker.acknowledged(partition, offset);
      },
    );
  }

  #joinAfter(error: GroupError): void {
    this.#state = 'joining';
    if (error === 'UNKNOWN_MEMBER_ID') {
      if (this.#isEntitled)
        this.#world.checker.fail(`member ${this.#memberId} was removed although it is alive`);
      this.#memberId = '';
      this.#isEntitled = false;
    }
    this.#world.clock.schedule(RETRY_MS, () => this.#awake(() => this.#join()));
  }

  /** Gives the request to the coordinator of the moment it arrives, and `take` the response. */
  #send<T>(
    request: (shard: GroupShard, nowMs: number, respond: (result: T) => void) => void,
    whileLoading: T,
    take: (result: T) => void,
  ): void {
    const { clock, dice, log } = this.#world;
    const nowMs = clock.nowMs();
    this.#lastArrivalMs = Math.max(this.#lastArrivalMs, nowMs + dice.below(20), this.#stalledUntilMs);
    clock.schedule(this.#lastArrivalMs - nowMs, () => {
      const respond = (given: T): void => {
        clock.schedule(dice.below(20), () => this.#awake(() => take(given)));
      };
      if (log.shard === undefined) respond(whileLoading);
      else request(log.shard, clock.nowMs(), respond);
    });
  }

  /** Runs this unless the member is dead, and not before it goes on after a stall. */
  #awake(run: () => void): void {
    const { clock } = this.#world;
    const delayMs = this.#stalledUntilMs - clock.nowMs();
    if (delayMs > 0) clock.schedule(delayMs, () => this.#awake(run));
    else if (!this.#isGone) run();
  }
}
