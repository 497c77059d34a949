// What the simulations of queues and groups have in common: each runs one part of a cluster, on a clock of its own.

import { wallTime } from '../../src/engine/common/wall-time.ts';
import type { Clock } from '../../src/engine/platform/ports.ts';
import type { Dice } from './dice.ts';
import { Scheduler } from './scheduler.ts';
import type { Violation } from './world.ts';

/** Notes that an invariant does not hold. The first one ends the run. */
export type Violate = (invariant: string, detail: string) => void;

export interface RunOptions {
  readonly seconds: number;
  readonly trace?: ((line: string) => void) | undefined;
}

export interface RunResult {
  readonly violation: Violation | undefined;
  readonly simulatedMs: number;
  readonly events: number;
  readonly hash: number;
}

/** Calls `body`, and turns whatever goes wrong into a violation. */
export async function runComponent(
  trace: RunOptions['trace'],
  body: (scheduler: Scheduler, violate: Violate) => Promise<void>,
): Promise<RunResult> {
  const scheduler = new Scheduler(trace);
  let violation: Violation | undefined;
  const violate: Violate = (invariant, detail) => {
    violation ??= { invariant, detail, atMs: scheduler.nowMs };
    scheduler.stop();
  };
  const fail = (error: unknown): void =>
    violate('No error is left unhandled', String((error as Error).stack));
  scheduler.stuck = (message) => violate('The simulated part comes to rest', message);
  process.on('unhandledRejection', fail);
  try {
    await body(scheduler, violate);
  } catch (error) {
    fail(error);
  } finally {
    process.off('unhandledRejection', fail);
  }
  const { hash, events, nowMs: simulatedMs } = scheduler;
  return { violation, simulatedMs, events, hash };
}

/** The clock of a broker. */
export function clockOf(scheduler: Scheduler): Clock {
  const schedule = (delayMs: number, callback: () => void): (() => void) => {
    const event = scheduler.schedule(delayMs, 'timer', () => 'of the leader', callback);
    return () => {
      event.action = undefined;
    };
  };
  return {
    nowMs: () => scheduler.nowMs,
    wallClock: () => wallTime(scheduler.nowMs),
    schedule,
    scheduleKeepAlive: schedule,
    every: (periodMs, callback) => {
      let cancel: () => void;
      const again = (): void => {
        cancel = schedule(periodMs, () => {
          callback();
          again();
        });
      };
      again();
      return () => cancel();
    },
    yieldToEventLoop: () => new Promise((resolve) => schedule(0, resolve)),
  };
}

/** Lets something happen again and again, every `everyMs` on average, until `isOver`. */
export function repeat(
  scheduler: Scheduler,
  dice: Dice,
  { everyMs, what, isOver }: { readonly everyMs: number; readonly what: string; isOver(): boolean },
  act: () => void,
): void {
  scheduler.schedule(
    dice.waitMs(everyMs),
    'fault',
    () => what,
    () => {
      if (isOver()) return;
      act();
      repeat(scheduler, dice, { everyMs, what, isOver }, act);
    },
  );
}
