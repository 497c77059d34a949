// Describes what the leader of a queue has logged about its jobs, in control records that Kafka's clients
// skip.
import { sinceEpochMs } from '../engine/common/wall-time.ts';
import { controlKey, JOB_CHANGES_TYPE, JobState, jobChanges } from '../queue/protocol/queues.ts';
import type { Message } from '../rpc/protocol/schema/types.ts';

type Changes = Message<typeof jobChanges.fields>;

const STATES: readonly string[] = Object.keys(JobState).map((name) => name.toLowerCase());

/** Returns undefined if the control record does not belong to a queue. */
export function jobChangesIn(key: Buffer | null, value: Buffer | null): Changes | undefined {
  if (key === null || value === null || controlKey.decode(key).type !== JOB_CHANGES_TYPE) return undefined;
  return jobChanges.decode(value);
}

/** Returns a line for each change. */
export function describeChanges({ worker, leaseMs, jobs, ids, checkedTo }: Changes): string[] {
  const lines = jobs.map((job) => {
    const {
      firstOffset,
      lastOffset,
      state,
      attempts,
      untilMs,
      reason,
      copyOffset,
      id,
      priority,
      newPriority,
      maxAttempts,
    } = job;
    const who = firstOffset === lastOffset ? `job ${firstOffset}` : `jobs ${firstOffset} to ${lastOffset}`;
    const what = [STATES[state] ?? `state ${state}`];
    if (state === JobState.RUNNING)
      what.push(`attempt ${attempts}`, `worker ${worker}`, `lease ${leaseMs} ms`);
    else if (attempts > 0) what.push(`after ${attempts} attempts`);
    if (state === JobState.DELAYED) what.push(`until ${new Date(sinceEpochMs(untilMs)).toISOString()}`);
    if (copyOffset >= 0) what.push(`copied to offset ${copyOffset}`, `id ${id}`, `priority ${priority}`);
    if (maxAttempts > 0) what.push(`${maxAttempts} attempts at most`);
    if (newPriority >= 0) what.push(`priority ${newPriority}`);
    if (reason !== null) what.push(JSON.stringify(reason));
    return `${who}: ${what.join(', ')}`;
  });
  for (const { id, offset, untilMs } of ids) {
    const name = JSON.stringify(id);
    const isFree = sinceEpochMs(untilMs) === 0;
    const what = isFree
      ? `deleted, and its dedupe id ${name} is free`
      : `the first with the dedupe id ${name}, until ${new Date(sinceEpochMs(untilMs)).toISOString()}`;
    lines.push(`job ${offset}: ${what}`);
  }
  if (checkedTo >= 0) lines.push(`jobs before ${checkedTo}: checked for repetitions`);
  return lines;
}
