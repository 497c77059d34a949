// Decides when a swarm injects faults. Each seed has only a few kinds of them, at its own rates, and aims them at its
// own kinds of events.
import type { Dice } from '../dice.ts';
import type { Faults } from '../fault.ts';
import type { ScheduledEvent, Scheduler } from '../scheduler.ts';

/** What differs between events of one kind: topic ids, lists of entries, numbers, and the names of voters. */
const DETAILS = /\.[\w-]{22}|\[.*|\d+[A-Z]?/g;
/** The ids in 'broker 2', and in a voter's name such as '2A'. */
const BROKERS = /(?<=broker )\d+|\b\d(?=[A-Z]\b)/g;

/** The faults of one seed. */
export interface FaultMix {
  readonly kinds: readonly string[];
  /** The mean time between two faults that are not aimed at an event. */
  readonly intervalMs: number;
  readonly maxDurationMs: number;
  /** How many faults may last at the same time. */
  readonly maxConcurrent: number;
  /** The percentage of faults that hit several brokers. */
  readonly widePercent: number;
  /** The percentage of the kinds of events at which faults are aimed. */
  readonly aimPercent: number;
  /** An aimed fault comes at most this long after its event. */
  readonly maxAimDelayMs: number;
}

export interface ScheduleTarget {
  readonly scheduler: Scheduler;
  readonly faults: Faults;
  brokers(): readonly number[];
  /** Makes the clients write now. */
  write(): void;
}

export class FaultSchedule {
  readonly mix: FaultMix;
  /** The number of faults so far. */
  injected = 0;
  readonly #target: ScheduleTarget;
  readonly #dice: Dice;
  /** The functions that end the lasting faults. */
  readonly #lasting = new Set<() => void>();
  /** Maps each kind of event to whether faults are aimed at it. */
  readonly #isAimedAt = new Map<string, boolean>();
  /** Maps each kind of event to how often it has happened in this fault phase. */
  readonly #seen = new Map<string, number>();
  /** How many more faults this phase may inject. */
  #left = 0;
  #isActive = false;

  constructor(target: ScheduleTarget, dice: Dice) {
    this.#target = target;
    this.#dice = dice;
    this.mix = {
      kinds: dice.some(Object.keys(target.faults), dice.pick([1, 2, 2, 3, 3, 4, 4, 6, 10])),
      intervalMs: dice.spread(20, 2_000),
      maxDurationMs: dice.pick([30, 300, 2_000, 2_000, 6_000]),
      maxConcurrent: dice.pick([1, 2, 3, 3, 6]),
      widePercent: dice.pick([0, 20, 60]),
      aimPercent: dice.pick([0, 10, 30, 60]),
      maxAimDelayMs: dice.pick([0.1, 3, 100]),
    };
    target.scheduler.note(JSON.stringify(this.mix));
    target.scheduler.onEvent = ({ kind, describe }: ScheduledEvent) => {
      if (this.#isActive && (kind === 'message' || kind === 'disk')) this.observe(describe());
    };
  }

  /** Whether a fault phase is in progress. */
  get isActive(): boolean {
    return this.#isActive;
  }

  /** Injects faults until either limit is reached, and ends them one by one. Resolves right after the last one. */
  async runPhase(durationMs: number, maxFaults: number): Promise<void> {
    const { scheduler } = this.#target;
    const { intervalMs, maxDurationMs, maxAimDelayMs } = this.mix;
    const dice = this.#dice;
    const endMs = scheduler.nowMs + durationMs;
    this.#seen.clear();
    this.#left = maxFaults;
    this.#isActive = true;
    while (scheduler.nowMs < endMs && this.#left > 0) {
      this.#inject([]);
      await this.#wait(Math.min(dice.waitMs(intervalMs), endMs - scheduler.nowMs + 1e-3));
    }
    this.#left = 0;
    while (this.#lasting.size > 0) {
      this.#end(dice.pick([...this.#lasting]));
      await this.#wait(this.#upTo(this.#lasting.size > 0 ? maxDurationMs : maxAimDelayMs));
    }
    this.#isActive = false;
  }

  /**
   * Perhaps aims something at an event: a fault, the end of one, or a write. Events that differ only in their numbers are
   * of one kind. The chance falls with each event of a kind, so that rare kinds are hit about as often as common ones.
   */
  observe(event: string): void {
    if (!this.#isActive) return;
    const dice = this.#dice;
    const kind = event.replace(DETAILS, '');
    const isAimedAt = this.#isAimedAt.get(kind) ?? dice.percent(this.mix.aimPercent);
    this.#isAimedAt.set(kind, isAimedAt);
    if (!isAimedAt) return;
    const seen = (this.#seen.get(kind) ?? 0) + 1;
    this.#seen.set(kind, seen);
    if (dice.below(seen + 1) > 0) return;
    const involved = Array.from(event.match(BROKERS) ?? [], Number);
    const act = (): void => {
      if (!this.#isActive) return;
      const chosen = dice.below(4);
      if (chosen === 0) this.#target.write();
      else if (chosen === 1 && this.#lasting.size > 0) this.#end(dice.pick([...this.#lasting]));
      else this.#inject(involved);
    };
    const delayMs = dice.percent(30) ? 0 : this.#upTo(this.mix.maxAimDelayMs);
    this.#target.scheduler.schedule(delayMs, 'fault', () => `aimed at '${event}'`, act);
  }

  /** Injects a fault, most often into one of the brokers that are `involved` in an event. */
  #inject(involved: readonly number[]): void {
    const { scheduler, faults } = this.#target;
    const { kinds, maxConcurrent, widePercent, maxDurationMs } = this.mix;
    const dice = this.#dice;
    const brokers = this.#target.brokers();
    if (this.#left <= 0 || this.#lasting.size >= maxConcurrent || brokers.length === 0) return;
    const kind = dice.pick(kinds);
    const victims = dice.percent(widePercent)
      ? dice.some(brokers, 1 + dice.below(brokers.length))
      : [dice.pick(involved.length > 0 && dice.percent(70) ? involved : brokers)];
    const name = `${kind} of broker ${victims.join(' and broker ')}`;
    scheduler.note(`> ${name}`);
    this.injected += 1;
    this.#left -= 1;
    const ends = victims.flatMap((broker) => faults[kind](broker) ?? []);
    if (ends.length > 0) {
      const end = (): void => {
        scheduler.note(`> the end of ${name}`);
        for (const each of ends) each();
        this.observe(`the end of ${name}`);
      };
      this.#lasting.add(end);
      void this.#wait(this.#upTo(maxDurationMs)).then(() => this.#end(end));
    }
    this.observe(name);
  }

  #end(end: () => void): void {
    if (this.#lasting.delete(end)) end();
  }

  /** Half of the times are spread over three orders of magnitude. The others are long enough to outlast timeouts. */
  #upTo(maxMs: number): number {
    return this.#dice.percent(50) ? this.#dice.spread(maxMs / 1_000, maxMs) : this.#dice.between(0, maxMs);
  }

  #wait(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.#target.scheduler.schedule(delayMs, 'fault', () => 'next', resolve));
  }
}
