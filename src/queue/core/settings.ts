// The settings that are stored with a queue, and therefore apply to every process.

import { argumentError, requireInteger, requireOneOf, requireOptions } from '../../engine/common/errors.ts';
import { checkNewTopicName } from '../../engine/core/metadata/topic-name.ts';
import { MAX_JOB_DELAY_MS } from '../limits.ts';
import type { FinishedState } from './job.ts';

/** At most `jobs` jobs start within any period of `perMs`. */
export interface RateLimit {
  readonly jobs: number;
  readonly perMs: number;
}

/** Limits on starting jobs. Null means no limit. */
export interface Limits {
  /** How many handlers may run at the same time, in all workers together. */
  readonly running: number | null;
  readonly rate: RateLimit | null;
}

/** How many finished jobs are kept, and for how long. Beyond either limit, the oldest are removed. Null is no limit. */
export interface Retention {
  readonly count: number | null;
  readonly ageMs: number | null;
}

export interface QueueSettings {
  /** With 'key', the jobs of one key run one at a time, in the order in which they became due. */
  readonly orderBy: 'key' | 'none';
  /** The limits for the whole queue, and in `perKey` for each key. If `perKey` is set, keys are served round-robin. */
  readonly limit: Limits & { readonly perKey: Limits | null };
  /** How long finished jobs are kept, with their results and errors. */
  readonly keep: { readonly completed: Retention; readonly failed: Retention; readonly cancelled: Retention };
  /** The name of the queue that receives a copy of each job that fails permanently. */
  readonly deadLetter: string | null;
}

/** Changes to a queue's settings. An omitted setting keeps its current value. Null removes a limit. */
export interface SettingsInput {
  /** With 'key', the jobs of one key run one at a time, in order. Default: 'none'. */
  readonly orderBy?: QueueSettings['orderBy'];
  /** Limits for all workers together. If `perKey` is set, even to `{}`, keys are served round-robin. Default: none. */
  readonly limit?: (Partial<Limits> & { readonly perKey?: Partial<Limits> | null }) | null;
  /**
   * How many finished jobs are kept, and for how long. By default, up to 10,000 completed and 10,000 cancelled jobs are
   * kept for a day, and failed jobs are kept until you remove them.
   */
  readonly keep?: { readonly [State in keyof QueueSettings['keep']]?: Partial<Retention> | null };
  /**
   * The name of a queue that receives a copy of each job that fails permanently. The copy is added exactly once, or at
   * least once on BullMQ. Default: none.
   */
  readonly deadLetter?: string | null;
}

/** A change of a setting that the user is warned about, because it may be accidental. */
export interface SettingChange {
  readonly name: string;
  readonly before: unknown;
  readonly after: unknown;
}

export const DEFAULT_KEEP_COUNT = 10_000;
const RECENT = { count: DEFAULT_KEEP_COUNT, ageMs: 86_400_000 };

export const DEFAULT_SETTINGS: QueueSettings = {
  orderBy: 'none',
  limit: { running: null, rate: null, perKey: null },
  keep: { completed: RECENT, failed: { count: null, ageMs: null }, cancelled: RECENT },
  deadLetter: null,
};

type Check = (name: string, value: unknown) => unknown;
type Rules = { readonly [name: string]: Rules | Check };
type Values = Readonly<Record<string, unknown>>;

const atLeast =
  (min: number, max?: number): Check =>
  (name, value) =>
    value === null ? null : requireInteger(name, value, min, max);

const checkRate: Check = (name, rate) => {
  if (rate === null) return null;
  requireOptions(name, rate, ['jobs', 'perMs'], { max: 'Use jobs.', duration: 'Use perMs.' });
  return {
    jobs: requireInteger(`${name}.jobs`, (rate as Values).jobs, 1),
    perMs: requireInteger(`${name}.perMs`, (rate as Values).perMs, 1, MAX_JOB_DELAY_MS),
  };
};

const boundOf = (value: unknown): number => (value as number | null) ?? Number.POSITIVE_INFINITY;

/** Whether the user has asked to keep more completed or cancelled jobs than the default. */
export function hasHighKeep({ keep }: QueueSettings): boolean {
  return Math.max(boundOf(keep.completed.count), boundOf(keep.cancelled.count)) > DEFAULT_KEEP_COUNT;
}

const checkQueueName: Check = (setting, name) => {
  if (name !== null) checkNewTopicName(name, `${setting} queue`);
  return name;
};

export function requireOtherQueue({ deadLetter }: QueueSettings, queue: string): void {
  if (deadLetter === queue)
    throw argumentError(
      'deadLetter must name another queue. Without it, failed jobs stay in this one',
      queue,
    );
}

const LIMITS = { running: atLeast(1), rate: checkRate };
const RETENTION = { count: atLeast(0), ageMs: atLeast(0, MAX_JOB_DELAY_MS) };
const RULES: Rules = {
  orderBy: (name, value) => requireOneOf(name, value, ['key', 'none']),
  limit: { ...LIMITS, perKey: LIMITS },
  keep: { completed: RETENTION, failed: RETENTION, cancelled: RETENTION },
  deadLetter: checkQueueName,
};

/**
 * Validates the input, and merges it into the settings. The returned `changes` lists only changes that may be
 * accidental. These are overwriting a value other than the default, and lowering `keep` for a state in which the queue
 * has jobs.
 */
export function mergeSettings(
  before: QueueSettings,
  input: SettingsInput,
  hasJobs: (state: FinishedState) => boolean = () => false,
): { readonly settings: QueueSettings; readonly changes: readonly SettingChange[] } {
  const changes: SettingChange[] = [];
  const merge = (rule: Rules | Check, name: string, initial: unknown, old: unknown, given: unknown) => {
    if (given === undefined) return old;
    if (typeof rule === 'function' || (given === null && initial === null)) {
      const after = typeof rule === 'function' ? rule(name, given) : null;
      const isOverridden = [initial, after].every((value) => JSON.stringify(value) !== JSON.stringify(old));
      const [group, state] = name.split('.');
      const keepsLess = group === 'keep' && boundOf(after) < boundOf(old) && hasJobs(state as FinishedState);
      if (isOverridden || keepsLess) changes.push({ name, before: old, after });
      return after;
    }
    if (given !== null) requireOptions(name || 'settings', given, Object.keys(rule), { age: 'Use ageMs.' });
    const merged = Object.entries(rule).map(([field, inner]): [string, unknown] => {
      const values = [initial, old, given].map((each) => (each === null ? null : (each as Values)[field]));
      return [field, merge(inner, name === '' ? field : `${name}.${field}`, values[0], values[1], values[2])];
    });
    return Object.fromEntries(merged);
  };
  return { settings: merge(RULES, '', DEFAULT_SETTINGS, before, input) as QueueSettings, changes };
}
