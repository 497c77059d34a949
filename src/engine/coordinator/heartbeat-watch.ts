import { HEARTBEAT_EVERY_MS } from '../common/limits.ts';
import { FailureDetector } from '../core/metadata/failure-detector.ts';
import type { Clock } from '../platform/ports.ts';
import { Alarm } from '../platform/timers.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { BrokerRegistry } from './broker-registry.ts';

export interface WatchSetup {
  readonly clock: Clock;
  readonly brokers: Pick<BrokerRegistry, 'all' | 'network'>;
  /** A broker without a heartbeat for this long hangs. */
  readonly sessionMs: number;
  hangs(broker: BrokerHandle, reason: string): void;
  /** A fenced broker sends heartbeats again. */
  woke(broker: BrokerHandle): void;
}

/** Finds out which brokers hang, from the heartbeats that they write into shared memory. */
export class HeartbeatWatch {
  readonly #setup: WatchSetup;
  readonly #detector: FailureDetector;
  readonly #alarm: Alarm;
  /** Maps an incarnation to the last heartbeat that reached the coordinator. */
  #heard: ReadonlyMap<number, number | undefined> = new Map();

  constructor(setup: WatchSetup) {
    this.#setup = setup;
    this.#detector = new FailureDetector(HEARTBEAT_EVERY_MS, setup.sessionMs);
    this.#alarm = new Alarm(setup.clock, () => this.check());
  }

  /** Checks the heartbeats now, and again whenever a session may have ended, until stop(). */
  check(): void {
    const { clock, brokers } = this.#setup;
    const handles = new Map<number, BrokerHandle>();
    const beats = new Map<number, number | undefined>();
    const nowMs = clock.nowMs();
    for (const { handle, heartbeat } of brokers.all) {
      const { id, incarnation, state } = handle;
      if (!handle.isRunning && state !== 'fenced') continue;
      const isHeard = brokers.network.isWithCoordinator(id);
      handles.set(incarnation, handle);
      beats.set(incarnation, isHeard ? heartbeat.lastBeatMs(nowMs) : this.#heard.get(incarnation));
    }
    this.#heard = beats;
    const { suspected, back, nextLookMs } = this.#detector.check(beats, nowMs);
    this.#alarm.set(nextLookMs);
    for (const incarnation of suspected) {
      const handle = handles.get(incarnation) as BrokerHandle;
      const reason = brokers.network.isWithCoordinator(handle.id)
        ? 'something blocks its thread'
        : 'it is cut off until faults.heal()';
      this.#setup.hangs(handle, reason);
    }
    for (const incarnation of back) {
      const handle = handles.get(incarnation) as BrokerHandle;
      if (handle.state === 'fenced') this.#setup.woke(handle);
    }
  }

  /** Whether the last look found that this incarnation hangs. */
  isHanging({ incarnation }: BrokerHandle): boolean {
    return this.#detector.isSuspected(incarnation);
  }

  stop(): void {
    this.#alarm.clear();
  }
}
