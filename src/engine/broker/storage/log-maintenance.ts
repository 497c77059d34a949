import {
  COMPACTION_BYTES_PER_SECOND,
  MAINTENANCE_INTERVAL_MS,
  SCRUB_BYTES_PER_SECOND,
  SCRUB_INTERVAL_MS,
} from '../../common/limits.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import type { MaintenanceSettings } from '../../shared/control-messages.ts';
import type { BrokerContext } from '../broker-services.ts';
import type { CompactorDeps, LogCompactor } from './log-compactor.ts';
import type { LogScrubber, ScrubberDeps } from './log-scrubber.ts';

const defaults: MaintenanceSettings = {
  intervalMs: MAINTENANCE_INTERVAL_MS,
  compactionBytesPerSecond: COMPACTION_BYTES_PER_SECOND,
  scrubIntervalMs: SCRUB_INTERVAL_MS,
  scrubBytesPerSecond: SCRUB_BYTES_PER_SECOND,
};

/** Settings that are left out get their defaults. */
type MaintenanceDeps = Omit<CompactorDeps & ScrubberDeps, 'settings'> & {
  readonly settings: Partial<MaintenanceSettings> | undefined;
};

interface Workers {
  readonly compactor: LogCompactor;
  readonly scrubber: LogScrubber;
}

/**
 * Compacts and scrubs a broker's sealed segments in the background. The compactor and the scrubber are large,
 * so they are loaded with the first round, and start-up does not wait for them.
 */
export class LogMaintenance {
  readonly #context: BrokerContext;
  readonly #deps: MaintenanceDeps;
  readonly #settings: MaintenanceSettings;
  readonly #stopTicking: () => void;
  #workers: Promise<Workers> | undefined;
  #isClosing = false;

  constructor(context: BrokerContext, deps: MaintenanceDeps) {
    this.#context = context;
    this.#deps = deps;
    this.#settings = { ...defaults, ...deps.settings };
    this.#stopTicking = context.clock.every(this.#settings.intervalMs, () => void this.#tick());
  }

  /**
   * Resolves when no maintenance works on this log. None starts afterwards, because its replica is offline.
   */
  async release(log: SegmentLog): Promise<void> {
    const workers = await this.#workers;
    workers?.scrubber.release(log);
    await workers?.compactor.release(log);
  }

  /** Aborts the maintenance in progress. Call this before the logs are closed. */
  async close(): Promise<void> {
    this.#stopTicking();
    this.#isClosing = true;
    const workers = await this.#workers;
    await Promise.all([workers?.compactor.close(), workers?.scrubber.close()]);
  }

  async #tick(): Promise<void> {
    this.#workers ??= this.#load();
    const { compactor, scrubber } = await this.#workers;
    if (this.#isClosing) return;
    compactor.start((log) => scrubber.release(log));
    scrubber.start((log) => compactor.current === log);
  }

  async #load(): Promise<Workers> {
    const [{ LogCompactor }, { LogScrubber }] = await Promise.all([
      import('./log-compactor.ts'),
      import('./log-scrubber.ts'),
    ]);
    const deps = { ...this.#deps, settings: this.#settings };
    return {
      compactor: new LogCompactor(this.#context, deps),
      scrubber: new LogScrubber(this.#context, deps),
    };
  }
}
