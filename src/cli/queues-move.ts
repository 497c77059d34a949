// `tidemark queues move` moves jobs and schedules from one queue (the source) to another (the target).
//
// The `#plan` methods decide what moves. A dry run uses them too, so it predicts what a real move does.
//
// A real move first pauses the source, so that no worker there can start a job that has already been copied. It then
// copies the jobs page by page, and removes each page from the source only after the target has stored it. So a move
// does not have to store its progress: it can be interrupted at any point, and run again.

import { mkdir, rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { Command } from 'commander';
import { openQueue } from '../cluster/open-queue.ts';
import { printable, show, TidemarkError } from '../engine/common/errors.ts';
import { requireUsable } from '../engine/data-directory/data-directory.ts';
import { holdsCluster } from '../engine/data-directory/directory-layout.ts';
import { DirectoryLock } from '../engine/data-directory/directory-lock.ts';
import { epochMs } from '../engine/platform/clock.ts';
import { bullmq } from '../queue/backends/bullmq/index.ts';
import type { ExternalBackend, QueueBackend, StoredJob } from '../queue/client/backend.ts';
import { openCalls, type StepEntries } from '../queue/client/step-entries.ts';
import type { JobError, QueueStats } from '../queue/client/types.ts';
import { isFinished, StepEntry } from '../queue/core/job.ts';
import type { JobFilter } from '../queue/core/job-index.ts';
import { parseJobOptions } from '../queue/core/job-options.ts';
import { LargeMap } from '../queue/core/large-map.ts';
import {
  bytesOf,
  checkSchedule,
  type NewSchedule,
  nextTick,
  parseTickId,
  type Schedule,
} from '../queue/core/schedules.ts';
import { parseObject, type StoredEvent, type StoredStep } from '../queue/core/steps.ts';
import {
  MAX_JOB_DELAY_MS,
  MAX_JOB_ERROR_BYTES,
  MAX_JOB_ERRORS,
  MAX_JOB_NAME_BYTES,
  MAX_JOB_STEPS,
  MAX_JOB_VALUE_BYTES,
} from '../queue/limits.ts';
import { type CommandContext, CommandError, ExitCode, examples } from './command-line.ts';
import { printResults } from './output.ts';
import { ProgressLine } from './progress.ts';
import { changeCluster, DRY_RUN, type RemoteCluster } from './remote.ts';

const JOBS_PER_PAGE = 500;
/** The maximum size of a job's entries (its steps and signals). They must fit into one request with the job. */
const MAX_ENTRY_BYTES = 400_000;
const BAR_WIDTH = 30;
const MAX_SHOWN_PROBLEMS = 20;
const DRAIN_INTERVAL_MS = 250;
/**
 * The states whose jobs move, in the order in which they are listed. When a lease, a wait or a delay ends, the job
 * usually changes to a later state in this array, so the same pass still finds the job.
 */
const STATES = ['failed', 'running', 'suspended', 'delayed', 'waiting'] as const;
/** For each value of a job's `tiedTo`, the text that tells the user why the job cannot move. */
const TIES = {
  flow: 'it is part of a flow of BullMQ. Let the flow finish',
  schedule: 'its schedule stays',
  replacement: 'another job will replace it. Let it finish',
  move: 'an interrupted move has left it incomplete. Finish that move, or remove the job',
};
const TAKEN = 'the target has another job with its id. Remove one of them';
const REPLACE_REPEATABLE =
  'Remove it with removeRepeatableByKey(), and set it again with schedule() in the target, or with upsertJobScheduler() of the latest BullMQ 5';

type Plan = Map<StoredJob, StoredJob | undefined>;

interface Options {
  readonly from: string;
  readonly to: string;
  readonly prefix?: string;
  readonly schema?: string;
  readonly dryRun?: true;
  readonly json?: true;
}

export function moveCommand(context: CommandContext): Command {
  return new Command('move')
    .description('move the unfinished and failed jobs and the schedules of a queue to or from BullMQ')
    .addHelpText(
      'after',
      '\nIt pauses the source, and waits for its running jobs. If the move is interrupted, run it again. A password may be in TIDEMARK_PASSWORD.',
    )
    .addHelpText(
      ...examples(
        'tidemark queues move emails --from ./data --to redis://localhost:6379 --dry-run',
        'tidemark queues move emails --from postgres://app@localhost/jobs --to ./data',
      ),
    )
    .argument('<queue>')
    .requiredOption('--from <location>', 'a data directory, or the URL of Redis or PostgreSQL')
    .requiredOption('--to <location>', 'a URL if --from is a data directory, and a data directory otherwise')
    .option('--prefix <prefix>', "the prefix of BullMQ's keys in Redis (default: bull)")
    .option('--schema <schema>', "the schema of BullMQ's tables in PostgreSQL (default: bullmq)")
    .option(...DRY_RUN)
    .action((name: string, options: Options) => {
      // Require one URL and one path, because two URLs or two paths could name the same queue. The move would then
      // mistake each job for its own copy, and remove it.
      if (isUrl(options.from) === isUrl(options.to))
        throw new CommandError(
          'One of --from and --to must be a data directory, and the other a URL that starts with redis://, rediss:// or postgres://. Between two servers, move through an empty directory.',
        );
      if (![options.from, options.to].some((place) => /^(rediss?|postgres(ql)?):\/\//.test(place)))
        throw new CommandError('The URL must start with redis://, rediss:// or postgres://.');
      const url = isUrl(options.from) ? options.from : options.to;
      if (options.schema !== undefined && !url.startsWith('postgres'))
        throw new CommandError('--schema is for PostgreSQL only. For Redis, use --prefix.');
      if (options.schema === undefined && /^postgres.*[?&]schema=/.test(url))
        throw new CommandError(
          "BullMQ ignores the schema in a URL. Set --schema to that of your application's connection, or to bullmq if it sets none.",
        );
      if (!isUrl(options.from) && !holdsCluster(options.from))
        throw new CommandError(
          `There is no cluster in ${options.from}. Set --from to the dataDir of your application.`,
        );
      return withPlace(name, options, 'from', false, async (source, cluster) => {
        const move = new Move(context, source as QueueBackend, options);
        const checkCalls = async () => cluster && checkCalledQueues(context, name, options.from, cluster);
        const isUnused = await move.checkSource();
        await withPlace(name, options, 'to', !options.dryRun && !isUnused, (target) => {
          // BullMQ cannot tell an empty queue from a missing queue. If the source is empty and the target does not have
          // the queue either, the name is probably wrong.
          if (isUnused && target === undefined)
            throw new CommandError(
              `The source has no jobs and no schedules in a queue '${name}'. Check the name, and --prefix or --schema.`,
            );
          const run = () => move.run(target, checkCalls);
          return options.dryRun ? run() : exclusively(name, options, run);
        });
      });
    });
}

/**
 * Whether a location looks like a URL. The pattern is loose on purpose: if a mistyped URL were treated as a path, error
 * messages would print it with its password.
 */
function isUrl(place: string): boolean {
  return /^[a-z]{2,}:|:.*@/i.test(place);
}

/**
 * Runs `move` under a lock that allows one move of a queue at a time. Two moves in opposite directions could each see
 * the other side's copy of a job, and remove their own.
 */
async function exclusively(name: string, { from, to }: Options, move: () => Promise<void>): Promise<void> {
  const path = join(isUrl(from) ? to : from, `move-${name}`);
  await mkdir(path, { recursive: true });
  const lock = await DirectoryLock.acquire(path).catch((error) => {
    if (error.code !== 'DATA_DIRECTORY_LOCKED') throw error;
    throw new CommandError(
      `Another move of the queue '${name}' is running. Wait until it has ended.`,
      ExitCode.FAILED,
    );
  });
  try {
    await move();
  } finally {
    await lock.release();
    await rmdir(path).catch(() => undefined);
  }
}

/**
 * Opens the source or the target queue, passes it to `use`, and closes it afterwards. If the target is a data directory
 * without this queue and `mayCreate` is false, `use` gets undefined.
 */
async function withPlace(
  name: string,
  options: Options,
  side: 'from' | 'to',
  mayCreate: boolean,
  use: (queue: QueueBackend | undefined, cluster?: RemoteCluster) => Promise<void>,
): Promise<void> {
  const place = options[side];
  if (!isUrl(place) && (side === 'from' || holdsCluster(place))) {
    const useQueue = async (cluster: RemoteCluster): Promise<void> => {
      const { client, describe } = cluster;
      if (side === 'from') await describe([name]);
      const exists = mayCreate || (await client.admin.listTopics()).includes(name);
      await use(exists ? client.queue(name).backend : undefined, cluster);
    };
    return changeCluster({ data: place, bootstrap: '', dryRun: options.dryRun }, useQueue, name);
  }
  if (!isUrl(place) && !mayCreate) {
    requireUsable(place);
    return use(undefined);
  }
  const where = isUrl(place) ? { backend: backendAt(withPassword(place), options) } : { dataDir: place };
  const queue = await openQueue(name, where);
  try {
    await use(queue.backend);
  } finally {
    await queue.close();
  }
}

function backendAt(url: string, { prefix, schema }: Options): ExternalBackend {
  // Make this call even if there is a schema, because bullmq() validates a URL only when it is passed as a string. A
  // malformed URL must be rejected here, since a later error could show its password.
  const backend = bullmq({ connection: url, prefix });
  return schema === undefined
    ? backend
    : bullmq({ connection: { connectionString: url, schema, migrate: true } });
}

function withPassword(address: string): string {
  const password = process.env.TIDEMARK_PASSWORD;
  if (!password || !URL.canParse(address) || new URL(address).password !== '') return address;
  return Object.assign(new URL(address), { password: encodeURIComponent(password) }).href;
}

/**
 * Throws if the moved queue has settings that BullMQ does not support. Also checks each queue to which its jobs have
 * sent children with job.call(). Those queues have to move too, because a job can only call queues on its own backend.
 */
async function checkCalledQueues(
  { err }: CommandContext,
  moved: string,
  dataDir: string,
  { client }: RemoteCluster,
): Promise<void> {
  const existing = await client.admin.listTopics();
  const names = new Set([moved]);
  for (const name of names) {
    const { backend } = client.queue(name);
    const { orderBy, limit } = await backend.settings();
    const subject = `The queue '${name}'${name === moved ? '' : `, which the jobs of '${moved}' call,`}`;
    if (orderBy === 'key' || limit.perKey !== null) {
      const [option, reset] =
        orderBy === 'key' ? ["orderBy: 'key'", 'orderBy=none'] : ['limit.perKey', 'limit.perKey=null'];
      const message = `${subject} has ${option}, which BullMQ does not support. If its jobs do not need it, run \`tidemark queues settings ${name} --set ${reset} --data ${shellArgument(dataDir)}\` first.`;
      throw new TidemarkError('UNSUPPORTED', message);
    }
    if (name !== moved) err(`${subject} must move too before their workers start.\n`);
    for await (const page of pagesOf(backend, {}))
      for (const [entry, content] of page.flatMap(({ entries }) => [...entries])) {
        const child = entry.startsWith(StepEntry.STEP) && parseObject<StoredStep>(content)?.child;
        if (child && existing.includes(child.queue)) names.add(child.queue);
      }
  }
}

/** Quotes a path if a shell would split or expand it. */
function shellArgument(path: string): string {
  if (/^[\w./:-]+$/.test(path)) return path;
  return process.platform === 'win32' ? `"${path}"` : `'${path.replaceAll("'", "'\\''")}'`;
}

/** Yields the matching jobs in pages. If the caller removes a job from the queue, it must add the job to `removed`. */
async function* pagesOf(queue: QueueBackend, filter: JobFilter, removed = new WeakSet<StoredJob>()) {
  for (let cursor: string | undefined; ; ) {
    const page = await queue.list(filter, cursor, JOBS_PER_PAGE);
    yield page;
    if (page.length < JOBS_PER_PAGE) return;
    // Continue after the last job that is still in the queue, because Redis cannot use a removed job as a cursor.
    cursor = page.findLast((job) => !removed.has(job))?.cursor ?? cursor;
  }
}

/**
 * Runs `check`, which tests whether the target accepts a job or schedule. Resolves to the reason if the target rejects
 * it, and otherwise to undefined.
 */
async function refusalOf(check: () => Promise<unknown> | undefined): Promise<string | undefined> {
  try {
    return void (await check());
  } catch (error) {
    if (!(error instanceof TidemarkError) || error.retriable) throw error;
    return `the target refuses it: ${error.message.replace(/\.$/, '')}`;
  }
}

class Move {
  readonly #context: CommandContext;
  readonly #source: QueueBackend;
  readonly #options: Options;
  readonly #progress: ProgressLine;
  readonly #moved = { waiting: 0, delayed: 0, failed: 0, schedules: 0 };
  /** Why each job or schedule stays in the source. */
  readonly #problems = new Map<string, string>();
  /**
   * The identities of jobs that were copied, but that the source could not remove yet. These jobs must not be copied
   * again, even if the target no longer has the copy.
   */
  readonly #kept = new Set<string>();
  /**
   * Maps each job id to the identity of the job that moves with that id. Two jobs in the source can have the same id,
   * if BullMQ generated one of the ids and a user chose the other.
   */
  readonly #owners = new LargeMap<string>();
  /** In a dry run, the ids of the jobs that #removeRepeatedTicks() would have removed from the target. */
  readonly #repeatedTicks = new Set<string>();
  /** Whether the source is still paused by this move, as far as the move knows. */
  #holdsPause = false;
  #total = 0;
  #seen = 0;

  constructor(context: CommandContext, source: QueueBackend, options: Options) {
    this.#context = context;
    this.#source = source;
    this.#options = options;
    this.#progress = new ProgressLine(context);
  }

  /**
   * Warns about what does not move, such as limits. Resolves to true if the source has no schedules, and no jobs apart
   * from cancelled ones.
   */
  async checkSource(): Promise<boolean> {
    const [stats, { limit, deadLetter }] = await Promise.all([this.#source.stats(), this.#source.settings()]);
    this.#total = countOf(stats);
    const { err } = this.#context;
    if (stats.isPaused) err('The source is paused, and stays so. The pause does not move.\n');
    if ((limit.running ?? limit.rate) !== null)
      err("The source has limits. They do not move, so the target's own apply.\n");
    if (deadLetter !== null)
      err("The source has deadLetter. It does not move, so the target's own applies.\n");
    if (stats.heldDeadLetters > 0)
      err(
        `The source holds dead letters, which do not move: ${stats.heldDeadLetters}. Keep it until they are delivered.\n`,
      );
    const inPausedList = (await this.#source.countPausedList?.()) ?? 0;
    const schedules = await this.#source.schedules().catch(explainLegacyKey);
    return this.#total + stats.completed + inPausedList + schedules.length === 0;
  }

  async run(target: QueueBackend | undefined, checkCalls: () => Promise<void>): Promise<void> {
    try {
      const mustResume = !this.#options.dryRun && (await this.#pauseSource());
      // These checks must wait until the source is paused, because a running job could still fail or call another
      // queue, and so change their results.
      try {
        await checkCalls();
        if (target !== undefined) await this.#checkTarget(target);
      } catch (error) {
        if (mustResume) await this.#setPaused(false);
        throw error;
      }
      await this.#moveAll(target, mustResume);
    } catch (error) {
      if (this.#holdsPause)
        this.#context.err(
          'tidemark: The move has failed, and the source stays paused. Run the move again, and resume the source once it is finished.\n',
        );
      throw error;
    }
  }

  async #moveAll(target: QueueBackend | undefined, mustResume: boolean): Promise<void> {
    const { dryRun } = this.#options;
    try {
      const schedules = await this.#planSchedules(target);
      if (target !== undefined) await this.#removeRepeatedTicks(target, schedules);
      await this.#moveJobs(target);
      for (const schedule of dryRun ? [] : schedules) {
        await target?.schedule(schedule);
        await this.#source.unschedule(schedule.name);
      }
      this.#moved.schedules = schedules.length;
      // A second pass moves the jobs that the schedules left behind. BullMQ does not let go of a schedule's latest job
      // until the schedule is removed, and a schedule may also have created a job during the first pass.
      if (!dryRun) await this.#moveJobs(target);
    } finally {
      this.#progress.clear();
    }
    if (mustResume && this.#kept.size === 0) await this.#setPaused(false);
    else if (mustResume)
      this.#context.err('The source stays paused, because it still has jobs that were copied.\n');
    await this.#report();
  }

  /** Prints what has moved and what stays, and sets the exit code. */
  async #report(): Promise<void> {
    const { dryRun } = this.#options;
    const { waiting, delayed, failed, schedules } = this.#moved;
    // While the source is paused, producers that use BullMQ 5 put new jobs into a separate list, 'paused'. Count that
    // list now, to include the jobs that were sent during the move.
    const inPausedList = (await this.#source.countPausedList?.()) ?? 0;
    const left = dryRun ? undefined : countOf(await this.#source.stats()) + inPausedList;
    const problems = this.#problems.size + (inPausedList > 0 ? 1 : 0);
    const text = `${dryRun ? 'Would move' : 'Moved'} ${waiting} waiting, ${delayed} delayed and ${failed} failed jobs, and ${schedules} schedule${schedules === 1 ? '' : 's'}.`;
    printResults(this.#context, this.#options, [{ ...this.#moved, left, problems }], [text]);
    const lines = [...this.#problems]
      .slice(0, MAX_SHOWN_PROBLEMS)
      .map(([what, why]) => `The ${what} stays in the source, because ${why}.`);
    if (this.#problems.size > lines.length)
      lines.push(`There are ${this.#problems.size - lines.length} more such problems.`);
    if (inPausedList > 0)
      lines.push(
        `Jobs that stay in the source, because BullMQ 5 has put them in its list 'paused': ${inPausedList}. Stop the source's workers, call the queue's resume() with Tidemark or BullMQ 6, and run the move again.`,
      );
    if (left && left > this.#problems.size + inPausedList)
      lines.push(`Jobs left in the source: ${left}. Run the move again, once nothing sends jobs there.`);
    for (const line of lines) this.#context.err(`tidemark: ${printable(line)}\n`);
    if (lines.length > 0) this.#context.setExitCode(ExitCode.FAILED);
  }

  /** Pauses the source, and waits until no job runs. Resolves to false if it was already paused. */
  async #pauseSource(): Promise<boolean> {
    const { isPaused } = await this.#source.stats();
    await this.#setPaused(true);
    for (let round = 0; ; round++) {
      await this.#source.recover?.();
      const { running } = await this.#requirePause();
      if (running === 0) return !isPaused;
      if (round === 0)
        this.#context.err(`Paused the source. Waiting for its running jobs to end: ${running}.\n`);
      await sleep(DRAIN_INTERVAL_MS);
    }
  }

  async #setPaused(isPaused: boolean): Promise<void> {
    await this.#source.setPaused(isPaused);
    this.#holdsPause = isPaused;
  }

  async #requirePause(): Promise<QueueStats> {
    const stats = await this.#source.stats();
    if (stats.isPaused) return stats;
    this.#holdsPause = false;
    throw new CommandError('The source was resumed during the move. Run the move again.', ExitCode.FAILED);
  }

  async #checkTarget(target: QueueBackend): Promise<void> {
    const [ours, theirs, { keep }] = await Promise.all([
      this.#source.stats(),
      target.stats(),
      target.settings(),
    ]);
    if (theirs.isPaused) this.#context.err('The target is paused. Its jobs run once it is resumed.\n');
    const { count } = keep.failed;
    if (ours.failed === 0 || count === null || ours.failed + theirs.failed <= count) return;
    // After an interrupted move, some failed jobs exist on both sides. Count again, with each job counted only once.
    let total = theirs.failed;
    for await (const page of pagesOf(this.#source, { state: 'failed' })) {
      const copies = await Promise.all(page.map(({ id }) => target.get(id)));
      total += copies.filter((copy) => copy?.state !== 'failed').length;
    }
    if (total <= count) return;
    const message = `The target keeps only ${count} failed jobs, but would have ${total}. Raise its keep.failed.count, set that to null for no limit, or remove failed jobs.`;
    throw new CommandError(message, ExitCode.FAILED);
  }

  /**
   * Removes ticks (the jobs that a schedule creates) from the target if the source has them too, so that they do not
   * run twice. Such duplicates arise when the application sets a schedule in the target while the same schedule is
   * still active in the source. They are found by id, because a tick has the same id on both sides.
   */
  async #removeRepeatedTicks(target: QueueBackend, moving: readonly NewSchedule[]): Promise<void> {
    const { dryRun } = this.#options;
    const originals = await this.#source.schedules();
    for (const schedule of await target.schedules()) {
      const { name, options, isBounded } = schedule;
      const original = originals.find((each) => each.name === name);
      if (isBounded || original === undefined) continue;
      const hasPassed = (id: string): boolean => (parseTickId(id)?.time ?? 0) < (original.nextAt ?? 0);
      const doubtful: StoredJob[] = [];
      // BullMQ cannot remove a due tick while its schedule exists, so remove the target's schedule temporarily. That is
      // only safe for a schedule that is going to move: if this move is interrupted, the next move sets it again.
      const isLifted = !dryRun && moving.some((each) => each.name === name);
      if (isLifted) await target.unschedule(name);
      const filter = { state: 'waiting', name: parseJobOptions(options).name } as const;
      for await (const page of pagesOf(target, filter)) {
        const ticks = page.filter(
          ({ id, times }) => parseTickId(id)?.name === name && times.started === undefined,
        );
        const inSource = await Promise.all(ticks.map(({ id }) => this.#source.get(id)));
        const repeated = ticks.filter((_, at) => inSource[at] && inSource[at].tiedTo !== 'schedule');
        if (dryRun) for (const { id } of repeated) this.#repeatedTicks.add(id);
        else await target.discard(repeated);
        doubtful.push(...ticks.filter(({ id }, at) => inSource[at] === undefined && hasPassed(id)));
      }
      if (isLifted) await target.schedule(schedule);
      // The source's schedule is past these ticks, but has no jobs for them. Either they ran in the source, or an
      // interrupted move brought them to the target. Only the user can tell, so just warn.
      if (doubtful.length > 0)
        this.#context.err(
          `The source has no job for ${doubtful.length} of the ticks that wait in the target, from ${show(doubtful[0].id)} on. If it has run them, remove them there before you start the workers.\n`,
        );
    }
  }

  async #moveJobs(target: QueueBackend | undefined): Promise<void> {
    const removed = new WeakSet<StoredJob>();
    for (const state of STATES)
      for await (const page of pagesOf(this.#source, { state }, removed)) {
        const plan = await this.#planJobs(page, target);
        if (this.#options.dryRun || target === undefined) this.#count([...plan.keys()]);
        // Never move a running job. Despite the pause, a job can be running if its worker came back after its lease had
        // expired.
        else if (plan.size > 0 && state !== 'running')
          for (const job of await this.#movePage(plan, target)) removed.add(job);
        this.#showProgress(page.length);
      }
  }

  /** Decides which jobs of a page move. Maps each of them to its existing copy in the target, or to undefined. */
  async #planJobs(page: readonly StoredJob[], target: QueueBackend | undefined): Promise<Plan> {
    const jobs = page.filter(({ tiedTo }) => tiedTo !== 'schedule');
    const examined = jobs.map(async (job) => {
      const { id, entries } = job;
      const copy = this.#repeatedTicks.has(id) ? undefined : await target?.get(id, entries.size > 0);
      const isNew = copy === undefined && !this.#repeatedTicks.has(id) && !this.#kept.has(identityOf(job));
      const problem =
        problemOf(job, copy) ?? (isNew ? await refusalOf(() => target?.checkAdd(job)) : undefined);
      return { job, copy, problem };
    });
    const plan: Plan = new Map();
    for (const { job, copy, problem } of await Promise.all(examined)) {
      const [identity, tick] = [identityOf(job), parseTickId(job.id)];
      const isTaken = (this.#owners.get(job.id) ?? identity) !== identity;
      // If a schedule stays in the source, its ticks stay too. BullMQ cannot remove a tick while its schedule exists,
      // so a copied tick would run on both sides.
      const isTied = tick !== undefined && this.#problems.has(`schedule ${show(tick.name)}`);
      if (!this.#accept(`job ${show(job.id)}`, isTaken ? TAKEN : isTied ? TIES.schedule : problem)) continue;
      this.#owners.set(job.id, identity);
      plan.set(job, copy);
    }
    return plan;
  }

  /** Copies the planned jobs to the target, and removes them from the source. Resolves to the removed jobs. */
  async #movePage(copies: Plan, target: QueueBackend): Promise<StoredJob[]> {
    await this.#requirePause();
    const movable = [...copies.keys()];
    const missing = movable.filter((job) => {
      const copy = copies.get(job);
      return copy === undefined ? !this.#kept.has(identityOf(job)) : copy.tiedTo === 'move';
    });
    const rejected = new Set(
      await target.restore(
        missing.map((job) => ({ ...job, errors: job.errors.slice(-MAX_JOB_ERRORS).map(shortened) })),
      ),
    );
    for (const job of movable) if (!missing.includes(job)) await forwardEvents(job, copies.get(job), target);
    const copied = movable.filter(({ id }) =>
      this.#accept(`job ${show(id)}`, rejected.has(id) ? TAKEN : undefined),
    );
    this.#count(copied.filter((job) => !this.#kept.delete(identityOf(job))));
    const kept = new Set(await this.#source.discard(copied));
    for (const job of copied) if (kept.has(job.id)) this.#kept.add(identityOf(job));
    return copied.filter(({ id }) => !kept.has(id));
  }

  #count(jobs: readonly StoredJob[]): void {
    for (const { state } of jobs)
      this.#moved[state === 'failed' || state === 'delayed' ? state : 'waiting']++;
  }

  /** Resolves to the schedules that move. */
  async #planSchedules(target: QueueBackend | undefined): Promise<NewSchedule[]> {
    const existing = (await target?.schedules()) ?? [];
    let bytes = existing.reduce((sum, each) => sum + bytesOf(each), 0);
    const plan: NewSchedule[] = [];
    for (const original of await this.#source.schedules()) {
      const copy = existing.find(({ name }) => name === original.name);
      let schedule: NewSchedule = original;
      let problem = await refusalOf(() => {
        // A data directory limits the total size of a queue's schedules. Ignore the existing bytes if the target is
        // BullMQ, which has no such limit, or if the target already has this schedule.
        schedule = checkSchedule(original, copy || isUrl(this.#options.to) ? 0 : bytes);
        return target?.checkAdd(schedule);
      });
      if (original.isBounded) problem = 'it has a limit, a startDate or an endDate';
      if (original.isRepeatableJob)
        problem = `it is the repeatable job ${show(parseJobOptions(original.options).name)} of BullMQ 5, which would lose its value or options. ${REPLACE_REPEATABLE}`;
      if (copy !== undefined && !isSameSchedule(schedule, copy))
        problem ??= 'the target has another schedule with its name. Unschedule one of them';
      if (!this.#accept(`schedule ${show(original.name)}`, problem)) continue;
      if (copy === undefined) bytes += bytesOf(schedule);
      this.#warnOfChangedTick(original, schedule);
      plan.push(schedule);
    }
    return plan;
  }

  /**
   * Warns if moving a cron schedule changes the time of its next tick. In BullMQ, a schedule without `tz` uses the time
   * zone of its workers, whereas the moved schedule gets the time zone of this process. The workers' zone is not
   * stored, so comparing the next ticks is the only way to notice a difference.
   */
  #warnOfChangedTick({ name, rule, nextAt }: Schedule, moved: NewSchedule): void {
    if (rule.cron === undefined || rule.timeZone !== undefined || nextAt === null) return;
    // With `immediately: true`, the first `nextAt` is the time at which the scheduler was set, which says nothing about
    // the zone. BullMQ does not store that option, but a tick of a cron expression is always at a whole second.
    if (nextAt % 1_000 !== 0) return;
    // If the source's workers have stopped, `nextAt` may be in the past. In that case, compute the moved schedule's
    // tick from just before `nextAt` instead of from now, so that the two ticks are comparable.
    const movedAt = nextTick(moved.rule, Math.min(epochMs(), nextAt - 1));
    if (movedAt === nextAt || movedAt === null) return;
    const [before, after] = [nextAt, movedAt].map((time) => new Date(time).toISOString());
    const warning = `The schedule ${show(name)} has no tz, so it gets this command's time zone, ${moved.rule.timeZone}. Its next tick changes from ${before} to ${after}. To keep its times, set TZ to your workers' time zone before the move, or call schedule() with that timeZone after it.`;
    this.#context.err(`${printable(warning)}\n`);
  }

  /** Records why a job or schedule stays in the source. Returns true if there is no problem. */
  #accept(what: string, problem: string | undefined): boolean {
    if (problem === undefined) this.#problems.delete(what);
    else this.#problems.set(what, problem);
    return problem === undefined;
  }

  #showProgress(jobs: number): void {
    this.#seen += jobs;
    const isFirst = this.#seen === jobs && this.#context.showsProgress;
    if (jobs === 0 || !(isFirst || this.#progress.isDue)) return;
    const total = Math.max(this.#total, this.#seen, 1);
    const bar = '#'.repeat(Math.floor((BAR_WIDTH * this.#seen) / total)).padEnd(BAR_WIDTH);
    this.#progress.show(`[${bar}] ${this.#seen} of ${total} jobs`);
  }
}

/**
 * Rethrows an error from listing the schedules, with instructions if a legacy repeatable job caused it. Early versions
 * of BullMQ 5 stored repeatable jobs in a format that BullMQ 6 cannot read.
 */
function explainLegacyKey(error: Error): never {
  const key = /Legacy repeatable job .*\(key: (".*")\)/s.exec(error.message)?.[1];
  if (key === undefined) throw error;
  const message = `Nothing has moved, because BullMQ 6 cannot read the repeatable job ${printable(key)}. ${REPLACE_REPEATABLE}.`;
  throw new CommandError(message, ExitCode.FAILED);
}

function countOf(stats: QueueStats): number {
  return STATES.reduce((sum, state) => sum + stats[state], 0);
}

function identityOf({ id, times, nonce }: StoredJob): string {
  return `${times.sent} ${nonce} ${id}`;
}

/** Returns why a job cannot move, or undefined if it can. `copy` is the target's job with the same id. */
function problemOf(job: StoredJob, copy: StoredJob | undefined): string | undefined {
  const { id, value, tiedTo } = job;
  if (tiedTo === 'flow' || tiedTo === 'replacement') return TIES[tiedTo];
  if (tiedTo === 'move' && copy === undefined) return TIES.move;
  if (value === undefined) return 'its value is corrupt. Remove it';
  if ((value?.length ?? 0) > MAX_JOB_VALUE_BYTES || Buffer.byteLength(id) > MAX_JOB_NAME_BYTES)
    return 'its value or its id is too large';
  if ((job.times.due ?? 0) - epochMs() > MAX_JOB_DELAY_MS)
    return 'its delay is too long. Shorten it, or remove the job';
  // While a schedule exists on both sides, each side creates its own job for the same tick. If the source's job has not
  // been attempted, the target's job counts as its copy, although their identities differ.
  const isNewTick = parseTickId(id) !== undefined && job.nonce === undefined && job.attempts === 0;
  const isCopy =
    copy === undefined ||
    ((isNewTick || identityOf(copy) === identityOf(job)) && isSameValue(copy.value, value));
  return isCopy ? problemOfSteps(job, copy) : TAKEN;
}

function problemOfSteps(
  { parent, entries, errors }: StoredJob,
  copy: StoredJob | undefined,
): string | undefined {
  // The link from a child to its parent cannot be moved. Even a failed child needs the link, to report its outcome to
  // the parent if it is retried.
  if (parent !== undefined) return 'it is the child of another job. Let it complete, or remove it';
  if (needsFailedChild(entries, errors.at(-1)))
    return 'one of its children has failed. Retry the child until it completes, or remove this job';
  if (openCalls(entries) > 0)
    return 'the outcome of one of its children has not arrived. Let the child finish';
  if ([...entries.values()].includes(undefined)) return 'one of its steps or signals is corrupt. Remove it';
  if (entries.size > MAX_JOB_STEPS || Buffer.byteLength(JSON.stringify([...entries])) > MAX_ENTRY_BYTES)
    return 'its steps and signals are too many or too large. Let it finish';
  if (
    copy === undefined ||
    copy.tiedTo === 'move' ||
    copy.state === 'completed' ||
    copy.state === 'cancelled'
  )
    return undefined;
  // The copy is behind if one of its steps is missing or has made less progress. A missing signal or child outcome
  // counts only if the copy has failed, because otherwise forwardEvents() adds it.
  const isBehind = [...entries].some(([name, content]) =>
    name.startsWith(StepEntry.STEP)
      ? progressOf(copy.entries.get(name)) < progressOf(content)
      : !copy.entries.has(name) && copy.state === 'failed',
  );
  return isBehind
    ? 'it has steps or signals that its earlier copy in the target lacks. Remove one of them'
    : undefined;
}

/**
 * Whether a job still depends on a child that is in the state 'failed'. That is the case if the child's failure caused
 * the job's last error, or if the step that waits for the child is still open.
 */
function needsFailedChild(entries: StepEntries, error: JobError | undefined): boolean {
  return [...entries].some(([name, content]) => {
    const step = name.startsWith(StepEntry.STEP) ? parseObject<StoredStep>(content) : undefined;
    const outcome = step?.child && parseObject<StoredEvent>(entries.get(StepEntry.CHILD + step.child.id));
    const isOpen = step?.finished === undefined && !step?.isClosed;
    return outcome?.state === 'failed' && (isOpen || name === StepEntry.STEP + error?.step);
  });
}

/** Ranks how far a step has got: 0 if it is missing, 1 if it is unfinished, and 2 if it is finished. */
function progressOf(content: string | undefined): number {
  const step = parseObject<StoredStep>(content);
  return step === undefined ? 0 : step.finished === undefined ? 1 : 2;
}

/**
 * Sends the target's copy of a job the events that it lacks, such as signals. If a signal reaches the source just after
 * the job was copied, the source keeps the job, so that a later pass can forward the signal here.
 */
async function forwardEvents(
  { id, entries }: StoredJob,
  copy: StoredJob | undefined,
  target: QueueBackend,
): Promise<void> {
  if (copy === undefined || isFinished(copy.state)) return;
  for (const [name, content] of entries)
    if (!copy.entries.has(name)) await target.signal(id, name, content as string);
}

function isSameSchedule(one: NewSchedule, other: NewSchedule): boolean {
  const [value, otherValue] = [one, other].map(({ value }) =>
    value === null ? null : Buffer.from(value, 'base64'),
  );
  return (
    JSON.stringify(one.rule) === JSON.stringify(other.rule) &&
    one.key === other.key &&
    one.options === other.options &&
    isSameValue(value, otherValue)
  );
}

/**
 * Whether two values are equal as bytes or as parsed JSON. PostgreSQL reorders JSON fields, which changes the bytes.
 */
function isSameValue(one: StoredJob['value'], other: StoredJob['value']): boolean {
  try {
    return (
      isDeepStrictEqual(one, other) || isDeepStrictEqual(JSON.parse(String(one)), JSON.parse(String(other)))
    );
  } catch {
    return false;
  }
}

/** Shortens a job's error if it exceeds Tidemark's size limit. BullMQ stores errors of any size. */
function shortened(error: JobError): JobError {
  if (Buffer.byteLength(JSON.stringify(error)) <= MAX_JOB_ERROR_BYTES) return error;
  const { name, message, stack, attempt, time } = error;
  return {
    name: name.slice(0, 100),
    message: message.slice(0, 400),
    stack: stack?.slice(0, 800),
    attempt,
    time,
  };
}
