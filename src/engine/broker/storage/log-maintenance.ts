import {
  COMPACTION_BYTES_PER_SECOND,
  MAINTENANCE_INTERVAL_MS,
  SCRUB_BYTES_PER_SECOND,
  SCRUB_INTERVAL_MS,
} from '../../common/limits.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import type { MaintenanceSettings } from '../../shared/control-messages.ts';
import type { BrokerContext } from '../broker-host.ts';
import type { CompactorTools, LogCompactor } from './log-compactor.ts';
import type { LogScrubber, ScrubberTools } from './log-scrubber.ts';

const defaults: MaintenanceSettings = {
  everyMs: MAINTENANCE_INTERVAL_MS,
  compactionBytesPerSecond: COMPACTION_BYTES_PER_SECOND,
  scrubIntervalMs: SCRUB_INTERVAL_MS,
  scrubBytesPerSecond: SCRUB_BYTES_PER_SECOND,
};

/** What the compactor and the scrubber work with. Settings that are left out get their defaults. */
type MaintenanceTools = Omit<CompactorTools & ScrubberTools, 'settings'> & {
  readonly settings: Partial<MaintenanceSettings> | undefined;
};

interface Workers {
  readonly compactor: LogCompactor;
  readonly scrubber: LogScrubber;
}

/**
 * Works on a broker's sealed segments in the background: compacts them, and checks them for corruption.
 * The code of the compactor and the scrubber is large. It is loaded with the first round, so that a
 * start does not wait for it.
 */
export class LogMaintenance {
  readonly #context: BrokerContext;
  readonly #tools: MaintenanceTools;
  readonly #settings: MaintenanceSettings;
  readonly #stopTicking: () => void;
  #workers: Promise<Workers> | undefined;
  #isClosing = false;

  constructor(context: BrokerContext, tools: MaintenanceTools) {
    this.#context = context;
    this.#tools = tools;
    this.#settings = { ...defaults, ...tools.settings };
    this.#stopTicking = context.clock.every(this.#settings.everyMs, () => void this.#tick());
  }

  /**
   * Resolves when no maintenance works on this log. No other begins, because the log's replica is offline.
   */
  async release(log: SegmentLog): Promise<void> {
    const workers = await this.#workers;
    workers?.scrubber.release(log);
    await workers?.compactor.release(log);
  }

  /** Ends the maintenance in progress, because the logs are about to be closed. */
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
    const tools = { ...this.#tools, settings: this.#settings };
    return {
      compactor: new LogCompactor(this.#context, tools),
      scrubber: new LogScrubber(this.#context, tools),
    };
  }
}
