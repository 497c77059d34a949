// Runs one seed of a consumer group in the newer protocol. The coordinator and the members fail, and requests are lost. Then the
// faults end, and the group has to become stable. The product's code runs over a simulated log.
import { topicsOf } from '../../groups/core/consumer/consumer-client.ts';
import { SimulatedLog } from '../../groups/core/simulated-log.ts';
import {
  clockOf,
  type RunOptions,
  type RunResult,
  repeat,
  runComponent,
  type Violate,
} from '../component-run.ts';
import { Dice } from '../dice.ts';
import { LossyLink } from '../lossy-link.ts';
import type { Scheduler } from '../scheduler.ts';
import { ConsumerChecker } from './consumer-checker.ts';
import { type AskCoordinator, CONSUMERS, SimConsumer } from './sim-consumer.ts';

const FAULTY_PART = 0.75;
/** Longer than any session. */
const END_LIMIT_MS = 60_000;
const POLL_INTERVAL_MS = 500;
const MAX_MEMBERS = 5;
/** More than a slow response from the coordinator takes. */
const REQUEST_TIMEOUT_MS = 1_500;

export interface GroupsResult extends RunResult {
  readonly seed: number;
  readonly counts: Readonly<Record<'moves', number>>;
}

export async function runGroups(seed: number, { seconds, trace }: RunOptions): Promise<GroupsResult> {
  let counts = { moves: 0 };
  const result = await runComponent(trace, async (scheduler, violate) => {
    const run = new GroupsRun(new Dice(seed), scheduler, violate);
    await run.execute(seconds);
    counts = { moves: run.consumerChecker.moves };
  });
  return { seed, ...result, counts };
}

class GroupsRun {
  readonly consumerChecker: ConsumerChecker;
  readonly #dice: Dice;
  readonly #scheduler: Scheduler;
  readonly #violate: Violate;
  readonly #log: SimulatedLog;
  readonly #link: LossyLink;
  #consumers: SimConsumer[] = [];
  /** Patterns match both, and no consumer may see the second one. */
  #topics = topicsOf({ t: 8, tokens: 3 });
  #names = 0;
  #isFaulty = true;

  constructor(dice: Dice, scheduler: Scheduler, violate: Violate) {
    this.#dice = dice;
    this.#scheduler = scheduler;
    this.#violate = violate;
    this.consumerChecker = new ConsumerChecker(violate);
    this.#log = new SimulatedLog(clockOf(scheduler), dice.fork());
    this.#link = new LossyLink(scheduler, dice.fork());
  }

  async execute(seconds: number): Promise<void> {
    const scheduler = this.#scheduler;
    this.#repeat(500, 'a consumer changes', () => this.#changeConsumers());
    this.#repeat(2_000, 'another broker coordinates', () => this.#log.failOver());
    this.#repeat(5_000, 'the topic grows', () => {
      this.#topics = topicsOf({ t: (this.#topics.get('t')?.partitions.length ?? 0) + 1, tokens: 3 });
    });
    clockOf(scheduler).every(POLL_INTERVAL_MS, () => {
      if (this.#log.shard !== undefined) this.consumerChecker.check(this.#log.shard, CONSUMERS);
    });
    await scheduler.run(scheduler.nowMs + seconds * 1_000 * FAULTY_PART);
    scheduler.note('the faults end');
    this.#isFaulty = false;
    this.#log.areFaultsOver = true;
    this.#link.areFaultsOver = true;
    if (this.#consumers.length === 0) this.#addConsumer(null);
    for (const member of this.#consumers) member.isReliable = true;
    await this.#finish(scheduler.nowMs + END_LIMIT_MS);
  }

  readonly #ask: AskCoordinator = (what, request) =>
    this.#link.request(what, REQUEST_TIMEOUT_MS, (respond) => {
      const { shard } = this.#log;
      if (shard !== undefined) request(shard, this.#scheduler.nowMs, respond);
    });

  #repeat(everyMs: number, what: string, act: () => void): void {
    const isOver = (): boolean => !this.#isFaulty;
    repeat(this.#scheduler, this.#dice, { everyMs, what, isOver }, act);
  }

  #addConsumer(instanceId: string | null): void {
    const world = {
      scheduler: this.#scheduler,
      dice: this.#dice.fork(),
      ask: this.#ask,
      checker: this.consumerChecker,
      topics: () => this.#topics,
    };
    this.#consumers.push(new SimConsumer(world, `consumer ${++this.#names}`, instanceId));
  }

  #changeConsumers(): void {
    const dice = this.#dice;
    const member = dice.pick(this.#consumers);
    if (member === undefined || (this.#consumers.length < MAX_MEMBERS && dice.percent(50))) {
      this.#addConsumer(dice.percent(30) ? `instance ${++this.#names}` : null);
      return;
    }
    this.#consumers = this.#consumers.filter((each) => each !== member);
    const { instanceId } = member.state;
    const isRestarted = instanceId !== null && dice.percent(70);
    if (dice.percent(50)) member.leave(isRestarted);
    else member.die();
    if (isRestarted) this.#addConsumer(instanceId);
  }

  async #finish(limitMs: number): Promise<void> {
    const scheduler = this.#scheduler;
    while (!scheduler.isStopped) {
      const left = this.#consumersLeft();
      if (left === undefined) return;
      if (scheduler.nowMs >= limitMs) this.#violate('After the last fault the group becomes stable', left);
      else await scheduler.run(scheduler.nowMs + POLL_INTERVAL_MS);
    }
  }

  /** All members that are alive have to share all partitions. */
  #consumersLeft(): string | undefined {
    const group = this.#log.shard?.consumerGroups.get(CONSUMERS);
    const owned = this.#consumers.flatMap(({ state }) => [...state.owned]);
    const partitions = this.#topics.get('t')?.partitions.length;
    const isShared = owned.length === partitions && new Set(owned).size === partitions;
    if (group?.state === 'stable' && group.members.size === this.#consumers.length && isShared)
      return undefined;
    const members = `${group?.members.size} members, and ${this.#consumers.length} are alive`;
    return `the group is ${group?.state}, has ${members}; they have ${owned.length} of ${partitions} partitions`;
  }
}
