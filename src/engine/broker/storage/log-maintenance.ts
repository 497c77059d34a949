import type { ErrorCode } from '../../common/errors.ts';
import {
  COMPACTION_BYTES_PER_SECOND,
  MAINTENANCE_EVERY_MS,
  SCRUB_BYTES_PER_SECOND,
  SCRUB_INTERVAL_MS,
} from '../../common/limits.ts';
import type { Replica } from '../../core/replication/replica.ts';
import type { OpenFiles } from '../../log/files/open-files.ts';
import { DamagedSegmentError } from '../../log/segments/segment.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import type { BackgroundClient } from '../../pool/background-client.ts';
import type { BrokerNotice, MaintenanceSettings } from '../../shared/control-messages.ts';
import type { BrokerParts } from '../broker-host.ts';
import type { LogCompactor } from './log-compactor.ts';
import type { LogScrubber } from './log-scrubber.ts';
import { SegmentDamages } from './segment-damages.ts';

const defaults: MaintenanceSettings = {
  everyMs: MAINTENANCE_EVERY_MS,
  compactionBytesPerSecond: COMPACTION_BYTES_PER_SECOND,
  scrubIntervalMs: SCRUB_INTERVAL_MS,
  scrubBytesPerSecond: SCRUB_BYTES_PER_SECOND,
};

/** What the compactor and the scrubber work with. */
export interface MaintenanceTools {
  readonly files: OpenFiles;
  /**
   * Where the pool finds the files. Without it, or without a pool, compaction runs on this thread and nothing
   * is scrubbed.
   */
  readonly root: string | undefined;
  readonly background: BackgroundClient | undefined;
  readonly notify: (notice: BrokerNotice) => void;
  readonly settings: Partial<MaintenanceSettings> | undefined;
  /** Call this when the cleaner's checkpoint of a log has risen. */
  saveCleaned(): Promise<void>;
}

interface Workers {
  readonly compactor: LogCompactor;
  readonly scrubber: LogScrubber;
}

/**
 * Works on a broker's sealed segments in the background: compacts them, checks them again, and heals damaged
 * ones. The code of the compactor and the scrubber is large. It is loaded with the first round, so that a
 * start does not wait for it.
 */
export class LogMaintenance {
  readonly damages: SegmentDamages;
  readonly #host: BrokerParts;
  readonly #tools: MaintenanceTools;
  readonly #settings: MaintenanceSettings;
  readonly #stopTicking: () => void;
  #workers: Promise<Workers> | undefined;
  #isClosing = false;

  constructor(host: BrokerParts, tools: MaintenanceTools) {
    this.#host = host;
    this.#tools = tools;
    this.#settings = { ...defaults, ...tools.settings };
    this.damages = new SegmentDamages(host, tools.notify);
    this.#stopTicking = host.clock.every(this.#settings.everyMs, () => void this.#tick());
  }

  /**
   * Handles an error that a read has thrown. Damage concerns only one segment, and another in-sync replica
   * soon leads. Anything else takes the broker's replicas offline.
   */
  readFailed(replica: Replica, error: unknown): ErrorCode {
    if (error instanceof DamagedSegmentError) {
      this.damages.reportError(replica, error);
      return replica.isLeader && replica.info.isr.length > 1 ? 'NOT_LEADER_OR_FOLLOWER' : 'CORRUPT_MESSAGE';
    }
    this.#host.logs.failed(error);
    return 'KAFKA_STORAGE_ERROR';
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
    const tools = { ...this.#tools, settings: this.#settings, damages: this.damages };
    return {
      compactor: new LogCompactor(this.#host, tools),
      scrubber: new LogScrubber(this.#host, tools),
    };
  }
}
