import {
  COMPACTION_BYTES_PER_SECOND,
  MAINTENANCE_INTERVAL_MS,
  SCRUB_BYTES_PER_SECOND,
  SCRUB_INTERVAL_MS,
} from '../../common/limits.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import type { MaintenanceSettings } from '../../shared/control-messages.ts';
import type { BrokerContext } from '../broker-services.ts';
import type { CompactorOptions, LogCompactor } from './log-compactor.ts';
import type { LogScrubber, ScrubberOptions } from './log-scrubber.ts';
import { segmentLogOf } from './replica-loader.ts';

const defaults: MaintenanceSettings = {
  intervalMs: MAINTENANCE_INTERVAL_MS,
  compactionBytesPerSecond: COMPACTION_BYTES_PER_SECOND,
  scrubIntervalMs: SCRUB_INTERVAL_MS,
  scrubBytesPerSecond: SCRUB_BYTES_PER_SECOND,
};

/** Settings that are left out get their defaults. */
type MaintenanceOptions = Omit<CompactorOptions & ScrubberOptions, 'settings'> & {
  readonly settings: Partial<MaintenanceSettings> | undefined;
};

interface Tasks {
  readonly compactor: LogCompactor;
  readonly scrubber: LogScrubber;
}

/**
 * Compacts a broker's segments and scrubs them (checks them for corruption) in the background. The code for both is
 * large, so it is loaded on first use, and start-up does not wait for it.
 */
export class LogMaintenance {
  readonly #context: BrokerContext;
  readonly #options: MaintenanceOptions;
  readonly #settings: MaintenanceSettings;
  readonly #stopTicking: () => void;
  #tasks: Promise<Tasks> | undefined;
  #isClosing = false;

  constructor(context: BrokerContext, options: MaintenanceOptions) {
    this.#context = context;
    this.#options = options;
    this.#settings = { ...defaults, ...options.settings };
    this.#stopTicking = context.clock.every(this.#settings.intervalMs, () => void this.#tick());
  }

  /**
   * Aborts any repair or compaction of this log, and resolves when it has stopped. The log's replica must already be
   * offline, so that no new maintenance starts.
   */
  async release(log: SegmentLog): Promise<void> {
    const tasks = await this.#tasks;
    await this.#options.corruptSegments.release(log);
    await tasks?.compactor.release(log);
  }

  /** Aborts the maintenance in progress. Call this before the logs are closed. */
  async close(): Promise<void> {
    this.#stopTicking();
    this.#isClosing = true;
    const tasks = await this.#tasks;
    await Promise.all([
      tasks?.compactor.close(),
      tasks?.scrubber.close(),
      this.#options.corruptSegments.close(),
    ]);
  }

  /** Has the scrubber check all segments of a replica for corruption soon. */
  async scrubSoon(partition: number): Promise<void> {
    this.#tasks ??= this.#load();
    const { scrubber } = await this.#tasks;
    const replica = this.#context.replicas[partition];
    const log = replica && segmentLogOf(replica);
    if (log !== undefined && !this.#isClosing) scrubber.hurry(log);
  }

  async #tick(): Promise<void> {
    this.#tasks ??= this.#load();
    const { compactor, scrubber } = await this.#tasks;
    if (this.#isClosing) return;
    void compactor.start();
    scrubber.start();
  }

  async #load(): Promise<Tasks> {
    const [{ LogCompactor }, { LogScrubber }] = await Promise.all([
      import('./log-compactor.ts'),
      import('./log-scrubber.ts'),
    ]);
    const options = { ...this.#options, settings: this.#settings };
    return {
      compactor: new LogCompactor(this.#context, options),
      scrubber: new LogScrubber(this.#context, options),
    };
  }
}
