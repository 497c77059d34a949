import type { HeartbeatResult } from '../../../src/groups/core/consumer/consumer-group.ts';
import type { GroupTopics } from '../../../src/groups/core/consumer/target.ts';
import type { GroupShard } from '../../../src/groups/core/group-shard.ts';
import type { GroupError } from '../../../src/groups/core/membership.ts';
import { ConsumerState } from '../../groups/core/consumer/consumer-client.ts';
import { SIMULATED_SESSION_MS } from '../../groups/core/simulated-log.ts';
import type { Dice } from '../dice.ts';
import { MAX_SLOW_DELAY_MS } from '../lossy-link.ts';
import type { Scheduler } from '../scheduler.ts';
import type { ConsumerChecker } from './consumer-checker.ts';

export const CONSUMERS = 'consumers';
const HEARTBEAT_MS = 500;
const MAX_STALL_MS = 3 * SIMULATED_SESSION_MS;
const NOTHING: ReadonlySet<string> = new Set();
/** Leaves the group; a static member keeps its partitions until it returns. */
const LEAVES = { forever: -1, forNow: -2 };

/** Sends a request to the current group coordinator. Resolves to undefined if there is none, or no response. */
export type AskCoordinator = <T>(
  what: string,
  request: (shard: GroupShard, nowMs: number, respond: (response: T) => void) => void,
) => Promise<T | undefined>;

export interface ConsumerWorld {
  readonly scheduler: Scheduler;
  readonly dice: Dice;
  readonly ask: AskCoordinator;
  readonly checker: ConsumerChecker;
  readonly topics: () => GroupTopics;
}

/** A member in the newer protocol. It works, commits, and sends a heartbeat, in turn. Now and then it stalls. */
export class SimConsumer {
  /** It does not stall any more. */
  isReliable = false;
  readonly state: ConsumerState;
  readonly #world: ConsumerWorld;
  #isAlive = true;
  /** When it has sent the last heartbeat that got a response. */
  #heardMs = Number.NEGATIVE_INFINITY;
  /** Since then. The coordinator knows a member by its last two epochs. */
  #missedHeartbeats = 0;

  constructor(world: ConsumerWorld, name: string, instanceId: string | null) {
    this.#world = world;
    const subscription = world.dice.percent(50) ? { topics: ['t'] } : { topics: [], pattern: 't.*' };
    this.state = new ConsumerState(name, { ...subscription, instanceId });
    void this.#live();
  }

  die(): void {
    this.#isAlive = false;
  }

  leave(isForNow: boolean): void {
    const { checker, scheduler } = this.#world;
    const epoch = isForNow ? LEAVES.forNow : LEAVES.forever;
    checker.holds(this.state.id, NOTHING, 0, scheduler.nowMs);
    this.die();
    void this.#beat({ ...this.state.request(), epoch });
  }

  async #live(): Promise<void> {
    const { scheduler, checker } = this.#world;
    const { state } = this;
    while (this.#isAlive) {
      const sentMs = scheduler.nowMs;
      const response = await this.#beat(state.request());
      if (!this.#isAlive) return;
      const isSure =
        sentMs + MAX_SLOW_DELAY_MS < this.#heardMs + SIMULATED_SESSION_MS && this.#missedHeartbeats < 2;
      if (!state.take(response)) {
        if (isSure) checker.removed(state.id, (response as HeartbeatResult).error);
        this.#heardMs = Number.NEGATIVE_INFINITY;
      } else if (response?.error === 'NONE') {
        this.#heardMs = sentMs;
        this.#missedHeartbeats = 0;
      } else this.#missedHeartbeats++;
      checker.holds(state.id, state.owned, this.#heardMs + SIMULATED_SESSION_MS, scheduler.nowMs);
      await this.#work();
    }
  }

  #beat(said: ReturnType<ConsumerState['request']>): Promise<HeartbeatResult | undefined> {
    const { ask, topics } = this.#world;
    const request = { ...said, mayDescribe: (topic: string) => topic === 't' };
    return ask(`the heartbeat of ${this.state.id}`, (shard, nowMs, respond) =>
      shard.consumerHeartbeat(CONSUMERS, request, topics(), nowMs, respond),
    );
  }

  async #work(): Promise<void> {
    const { dice, ask, checker } = this.#world;
    const { id: memberId, instanceId, epoch: generation, owned } = this.state;
    const offset = checker.nextOffset();
    const isStalled = !this.isReliable && dice.percent(2);
    await this.#pause(dice.below(isStalled ? MAX_STALL_MS : HEARTBEAT_MS));
    if (!this.#isAlive || owned.size === 0) return;
    const partition = Number(dice.pick([...owned]).split(':')[1]);
    const value = { offset, leaderEpoch: 0, metadata: '', committedAtMs: 0 };
    const offsets = [{ topic: 't', partition, value }];
    const commit = { group: CONSUMERS, memberId, instanceId, generation, offsets };
    const error = await ask<GroupError>(`a commit of ${memberId}`, (shard, nowMs, respond) =>
      shard.commit(commit, nowMs, respond),
    );
    if (error === 'NONE') checker.committed(partition, offset);
  }

  #pause(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.#world.scheduler.schedule(delayMs, 'client', () => `${this.state.id} goes on`, resolve);
    });
  }
}
