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
 * Compacts and scrubs a broker's segments in the background. The compactor and the scrubber are large,
 * so they are loaded with the first round, and start-up does not wait for them.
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
   * Resolves when no maintenance changes this log. None starts afterwards, because its replica is offline.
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

  /** Makes all segments of a replica due for the scrubber. */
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
