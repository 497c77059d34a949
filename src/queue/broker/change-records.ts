import { crc32c } from '../../../native-free/crc32c/index.ts';
import { DEFAULT_MESSAGE_BYTES } from '../../engine/common/limits.ts';
import { type SteadyClock, sinceEpochMs, type WallTime, wallTime } from '../../engine/common/wall-time.ts';
import { BatchAttribute } from '../../engine/log/batch/record-batch.ts';
import { readRecords } from '../../engine/log/batch/record-batch-reader.ts';
import { BatchWriter } from '../../engine/log/batch/record-batch-writer.ts';
import type { JobChange, JobMove, JobQueue } from '../core/job-queue.ts';
import type { Holder, JobState } from '../core/job-spans.ts';
import type { SentId, SentIds } from '../core/sent-ids.ts';
import { controlKey, JOB_CHANGES_TYPE, JobState as JobStates, jobChanges } from '../protocol/queues.ts';

const STATES = Object.keys(JobStates).map((name) => name.toLowerCase()) as (JobState | 'done')[];
const NO_HOLDER: Holder = { worker: '', host: '', leaseMs: 0 };

/** The content of a control batch. */
export interface Changes {
  readonly jobs: readonly (JobChange | JobMove)[];
  /** The worker that holds the jobs which are now running. */
  readonly holder?: Holder | undefined;
  readonly ids?: readonly SentId[];
  readonly checkedTo?: number;
}

/** Encodes changes as a control batch, or as several if they do not fit into one. */
export function encodeChanges(changes: Changes, clock: SteadyClock): Uint8Array[] {
  const { jobs, holder = NO_HOLDER, ids = [], checkedTo = -1 } = changes;
  const value = jobChanges.encode({
    ...holder,
    jobs: jobs.map((job) => encodeChange(job, clock)),
    ids: ids.map((each) => ({ ...each, untilMs: clock.toWall(each.untilMs) })),
    checkedTo,
  });
  const timestamp = sinceEpochMs(clock.toWall(clock.nowMs()));
  const writer = new BatchWriter(DEFAULT_MESSAGE_BYTES);
  writer.setAttributes(BatchAttribute.CONTROL);
  if (writer.tryAppend(timestamp, controlKey.encode({ type: JOB_CHANGES_TYPE }), value)) {
    writer.finishWithCrc(crc32c);
    return [writer.bytesView()];
  }
  const [job, id] = [jobs.length >>> 1, ids.length >>> 1];
  // Only the last batch marks the jobs as checked for duplicates.
  const first = { jobs: jobs.slice(0, job), holder, ids: ids.slice(0, id) };
  const second = { jobs: jobs.slice(job), holder, ids: ids.slice(id), checkedTo };
  return [...encodeChanges(first, clock), ...encodeChanges(second, clock)];
}

function encodeChange(change: JobChange | JobMove, clock: SteadyClock) {
  const { from, state, attempts, reason = null } = change;
  const untilMs = clock.toWall(change.untilMs);
  const common = { firstOffset: from, state: STATES.indexOf(state), attempts, untilMs, reason };
  if ('to' in change) return { ...common, lastOffset: change.to - 1, newPriority: change.priority ?? -1 };
  const { copy: copyOffset, id, priority, maxAttempts } = change;
  return { ...common, lastOffset: from, copyOffset, id, priority, maxAttempts };
}

/** Applies the changes of a control batch again. Transaction markers change no job. */
export function applyChanges(
  queue: JobQueue,
  ids: SentIds,
  clock: SteadyClock,
  bytes: Uint8Array,
  at: number,
  end: number,
): void {
  const apply = (offset: number, timestamp: number, key: Buffer | null, value: Buffer | null): void => {
    if (key === null || value === null || controlKey.decode(key).type !== JOB_CHANGES_TYPE) return;
    const { jobs, ids: sent, checkedTo, ...holder } = jobChanges.decode(value);
    const timeOf = (until: WallTime): number => clock.fromWall(until, wallTime(timestamp));
    ids.learn(
      sent.map((each) => ({ ...each, untilMs: timeOf(each.untilMs) })),
      checkedTo,
      offset,
    );
    for (const {
      firstOffset: from,
      lastOffset,
      copyOffset: copy,
      state: number,
      id,
      priority,
      maxAttempts,
      newPriority,
      untilMs,
      ...rest
    } of jobs) {
      const change = {
        ...rest,
        untilMs: timeOf(untilMs),
        from,
        state: STATES[number],
        reason: rest.reason ?? undefined,
      };
      if (copy >= 0) queue.move({ ...change, copy, id, priority, maxAttempts });
      else {
        const changed = { ...change, to: lastOffset + 1, ...(newPriority >= 0 && { priority: newPriority }) };
        queue.change(changed, number === JobStates.RUNNING ? holder : undefined);
      }
    }
  };
  readRecords(bytes, at, end, apply, { includeControl: true });
}
