import { isUtf8 } from 'node:buffer';
import { Command, Option } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import { parseExact } from '../console/exact-json.ts';
import { parseSignal } from '../console/handlers.ts';
import { deletedTopic } from '../engine/client/common-errors.ts';
import type { Serializer } from '../engine/client/serializers.ts';
import { isPlainObject, printable, show, TidemarkError } from '../engine/common/errors.ts';
import type { Queue } from '../queue/client/queue.ts';
import { JOB_NOT_STORED } from '../queue/client/queue-errors.ts';
import type { JobInfo, StepInfo } from '../queue/client/types.ts';
import { jobNotFound } from '../queue/core/actions.ts';
import { FINISHED_STATES, isFinished, JOB_STATES, type JobState } from '../queue/core/job.ts';
import { IF_EXISTS, type SendOptions } from '../queue/core/job-options.ts';
import type { ErrorData } from '../queue/core/outcomes.ts';
import type { ScheduleRule } from '../queue/core/schedules.ts';
import { duration, integer, property, wholeNumber } from './arguments.ts';
import { type CommandContext, CommandError, ExitCode, examples, type Terminal } from './command-line.ts';
import { writeLines } from './input.ts';
import { printResults, table } from './output.ts';
import { moveCommand } from './queues-move.ts';
import {
  changeCluster,
  forEachName,
  JSON_LINES,
  type RemoteCluster,
  type RemoteOptions,
  remoteCommand,
  withCluster,
} from './remote.ts';
import { StopSignals } from './stop-signals.ts';

/**
 * If reading a topic's properties fails with one of these codes, the topic is treated as a possible queue.
 * forEachName() later skips the topic if it was deleted or is not a queue.
 */
const UNKNOWN_POLICY_CODES: ReadonlySet<string> = new Set([
  'TOPIC_AUTHORIZATION_FAILED',
  'UNKNOWN_TOPIC_OR_PARTITION',
]);
/** How many jobs `queues jobs` reads at a time. They are held in memory with their values and results. */
const JOBS_PER_PAGE = 200;
const MAX_CELL_LENGTH = 60;

/** The description of each action, and the states of the jobs that it can change. */
const ACTIONS = {
  retry: ['run finished jobs again; a filter without --state selects failed ones', FINISHED_STATES],
  cancel: ['cancel unfinished jobs, even running ones', JOB_STATES.filter((state) => !isFinished(state))],
  remove: ['delete jobs that are not running', JOB_STATES.filter((state) => state !== 'running')],
  promote: ['end a delay, or the next sleep or timeout of a suspended job', ['delayed', 'suspended']],
} as const;

/** The application may use any serializer, so values stay bytes until they are printed. */
type Value = Buffer | null;
const BYTES: Serializer<Value> = { encode: (value) => value, decode: (bytes) => bytes };

/** The options of the subcommands in this file. Durations are in milliseconds. */
interface Options
  extends RemoteOptions,
    Pick<SendOptions, 'id' | 'ifExists' | 'name' | 'priority' | 'attempts' | 'maxStalls'> {
  readonly jobKey?: string;
  readonly state?: JobState;
  readonly all?: true;
  readonly count?: number;
  readonly newest?: true;
  readonly delay?: number;
  readonly timeout?: number;
  readonly expiresIn?: number;
  readonly uniqueFor?: number;
  readonly backoff?: number;
  readonly maxBackoff?: number;
  readonly wait?: true;
  readonly cron?: string;
  readonly timeZone?: string;
  readonly every?: number;
  readonly set?: Readonly<Record<string, string>>;
}

export function queuesCommand(context: CommandContext): Command {
  const queues = new Command('queues')
    .description('list queues, and send, inspect and manage their jobs')
    .addHelpText(
      ...examples(
        `tidemark queues send emails '{"to":"ada"}' --id welcome --delay 10min`,
        'tidemark queues jobs emails --state delayed',
        'tidemark queues get emails welcome',
        'tidemark queues cancel emails welcome',
        'tidemark queues retry emails --state failed --name invoice',
      ),
    )
    .addCommand(listCommand(context), { isDefault: true });
  for (const command of [
    jobsCommand(context),
    getCommand(context),
    sendCommand(context),
    ...Object.keys(ACTIONS).map((action) => changeCommand(context, action as keyof typeof ACTIONS)),
    rescheduleCommand(context),
    signalCommand(context),
    pauseCommand(context, 'pause', 'start no more jobs, in any process'),
    pauseCommand(context, 'resume', 'start jobs again'),
    settingsCommand(context),
    schedulesCommand(context),
    scheduleCommand(context),
    unscheduleCommand(context),
    moveCommand(context),
  ])
    queues.addCommand(command.option(...JSON_LINES));
  return queues;
}

// Inspecting

function listCommand(context: CommandContext): Command {
  return remoteCommand('list', 'count the jobs of all queues, or of the given ones (default)')
    .argument('[queue...]')
    .option(...JSON_LINES)
    .action(async (names: string[], options: Options) => {
      const queues = await withCluster(options, async (cluster) => {
        const isListed = names.length === 0;
        const statsOf = async (name: string) => {
          const { processes: _, ...counts } = await (await existingQueue(cluster, name)).stats();
          return { name, ...counts };
        };
        return forEachName(
          isListed ? await possibleQueues(cluster.client) : names,
          statsOf,
          context,
          isListed,
        );
      });
      const rows = queues.map((queue) => [
        queue.name,
        ...JOB_STATES.map((state) => queue[state]),
        queue.workers,
        queue.waiting === 0 ? '' : minutes(queue.oldestWaitingMs),
        queue.isPaused ? 'paused' : '',
      ]);
      const headers = ['queue', ...JOB_STATES, 'workers', 'oldest', ''];
      printResults(context, options, queues, table([headers, ...rows], 'There are no queues.'));
    });
}

/** Returns the topics that are queues, and those whose properties this user may not describe. */
async function possibleQueues({ admin }: Client): Promise<string[]> {
  const names = await admin.listTopics();
  const policies = names.map((name) =>
    admin.describeTopicConfig(name).then(
      (config) => config['cleanup.policy'].value,
      (error) => {
        if (error instanceof TidemarkError && UNKNOWN_POLICY_CODES.has(error.code)) return 'queue';
        throw error;
      },
    ),
  );
  const found = await Promise.all(policies);
  return names.filter((_, n) => found[n] === 'queue');
}

function jobsCommand(context: CommandContext): Command {
  return addFilter(queueCommand('jobs', 'list jobs, by default the oldest first'), JOB_STATES)
    .option('--newest', 'list the newest jobs first')
    .option('--count <jobs>', 'exit after this many jobs (default: all)', wholeNumber)
    .action((name: string, options: Options) =>
      withQueue(options, name, async (queue) => {
        const headers = ['id', 'state', 'time', 'name', 'key', 'attempts', 'value', 'error'];
        let after: JobInfo | undefined;
        for (let left = options.count ?? Number.POSITIVE_INFINITY; left > 0; left -= JOBS_PER_PAGE) {
          const jobs = await queue.list({
            ...filterOf(options),
            after,
            order: options.newest ? 'newest' : 'oldest',
            limit: Math.min(left, JOBS_PER_PAGE),
          });
          const lines = options.json ? [] : table([headers, ...jobs.map(jobRow)], 'There are no such jobs.');
          printResults(context, options, options.json ? jobs.map(jobJson) : [], lines.slice(after ? 1 : 0));
          await context.drained();
          if (jobs.length < JOBS_PER_PAGE) return;
          after = jobs.at(-1);
        }
      }),
    );
}

function getCommand(terminal: Terminal): Command {
  return queueCommand('get', 'show a job with its value, progress, result, steps and errors')
    .argument('<id>')
    .action(async (name: string, id: string, options: Options) => {
      const job = await withQueue(options, name, (queue) => queue.get(id));
      if (job === undefined) throw jobNotFound(id);
      printResults(terminal, options, [jobJson(job)], jobText(job));
    });
}

// Sending

function sendCommand(context: CommandContext): Command {
  const command = queueCommand('send', 'send a job, or one for each line of stdin, and print the ids')
    .addHelpText(
      ...examples(
        `tidemark queues send emails '{"to":"bob"}' --name invoice --priority 5 --attempts 3`,
        'seq 100 | tidemark queues send thumbnails --timeout 30s',
      ),
    )
    .argument('[value]', 'the value, as JSON')
    .option('--id <id>', 'the id of the job; if it is taken, nothing is added')
    .addOption(new Option('--if-exists <action>', 'what to do if the id is taken').choices(IF_EXISTS))
    .option('--unique-for <duration>', 'keep the id taken this long after the job has finished', duration)
    .option('--delay <duration>', 'wait this long before the job runs, such as 500ms, 30s or 2h', duration);
  return addJobOptions(command)
    .option('--wait', 'wait until the job has finished, and print its result instead of its id')
    .action((name: string, value: string | undefined, options: Options) => {
      const { id, ifExists, uniqueFor: uniqueForMs, delay: delayMs } = options;
      const sendOptions = { ...jobOptionsOf(options), id, ifExists, uniqueForMs, delayMs };
      const single = value === undefined ? undefined : requireJson(value);
      const send = async ({ client }: RemoteCluster): Promise<void> => {
        const queue = client.queue(name, { value: BYTES });
        const onWritten = async (ids: string[]): Promise<void> => {
          if (options.wait) await printOutcomes(context, options, queue, ids);
          else printResults(context, options, ids.map(idJson), ids.map(printable));
        };
        if (single !== undefined) {
          const sent = await queue.send(single, sendOptions);
          const signals = new StopSignals();
          await Promise.race([onWritten([sent]), signals.requested]).finally(() => signals.dispose());
          if (!signals.isRequested) return;
          throw new CommandError(`Interrupted. The job ${show(sent)} stays in the queue.`, ExitCode.FAILED);
        }
        if (context.keys !== undefined)
          context.err('Each line of JSON becomes a job. Ctrl-D ends the input.\n');
        // Stop if the queue is deleted while the input is being sent. The next send would create the queue again, and
        // the user would not notice that the earlier jobs are gone.
        let topicId: string | undefined;
        const requireSameQueue = (): void => {
          const current = client.session.metadata.known(name)?.topicId;
          topicId ??= current;
          if (current !== topicId) throw deletedTopic(name);
        };
        let jobs = 0;
        const write = (line: Buffer): Promise<string> | undefined => {
          if (line.toString().trim() === '') return undefined;
          if (id !== undefined && jobs++ > 0) throw new Error('It is a second job, but --id names only one.');
          if (!('value' in valueJson(line))) throw new Error('It is not JSON.');
          requireSameQueue();
          return queue.send(Buffer.from(line.toString().trim()), sendOptions);
        };
        await writeLines({
          write,
          onWritten: async (ids) => {
            // Check again after each batch, because a client over TCP learns of a deletion only when it sends.
            if (ids.length > 0) requireSameQueue();
            await onWritten(ids);
          },
          mayBeWritten: ({ code }) => !JOB_NOT_STORED.includes(code),
          // The empty listener silences a warning: with --wait, the queue would report that it gets no more job events.
          abandon: (error) => queue.on('warning', () => undefined).backend.abandon?.(error),
        });
      };
      return changeCluster(options, send, name);
    });
}

function requireJson(text: string): Buffer {
  // Node.js replaces invalid UTF-8 in an argument with U+FFFD, so that character is the only sign of invalid bytes.
  if (text.includes('\ufffd'))
    throw new CommandError('The value is not valid UTF-8. For the character U+FFFD itself, write \\ufffd.');
  const value = Buffer.from(text);
  if ('value' in valueJson(value)) return value;
  throw new CommandError(`The value must be JSON, such as '{"to":"ada"}' or '"text"'; got ${show(text)}.`);
}

async function printOutcomes(context: CommandContext, options: Options, queue: Queue<Value>, ids: string[]) {
  const outcomes = await Promise.allSettled(ids.map((id) => queue.result(id)));
  for (const [n, outcome] of outcomes.entries()) {
    if (outcome.status === 'fulfilled') {
      const result = outcome.value ?? null;
      printResults(context, options, [{ id: ids[n], result }], [printable(JSON.stringify(result))]);
    } else {
      // Do not print CLOSED errors. After Ctrl-C the queue closes, and every pending result() rejects with that code.
      if (outcome.reason.code !== 'CLOSED') context.err(`tidemark: ${printable(outcome.reason.message)}\n`);
      context.setExitCode(ExitCode.FAILED);
    }
  }
}

/** Adds the options that `send` and `schedule` share. */
function addJobOptions(command: Command): Command {
  return command
    .option('--name <name>', 'a label for handlers and lists')
    .option('--job-key <key>', 'groups jobs for key order and for limits per key')
    .option('--priority <number>', 'higher priorities run first', integer)
    .option('--attempts <number>', 'how often a job is tried before it fails', wholeNumber)
    .option('--max-stalls <number>', 'how often a job runs again after its worker has died', wholeNumber)
    .option('--backoff <duration>', 'the delay after the first failed attempt, which then doubles', duration)
    .option('--max-backoff <duration>', 'the longest delay between attempts', duration)
    .option('--timeout <duration>', 'how long an attempt may take', duration)
    .option(
      '--expires-in <duration>',
      'cancel a job that has not started this long after it was due',
      duration,
    );
}

function jobOptionsOf(options: Options): SendOptions {
  const { name, jobKey: key, priority, attempts, timeout: timeoutMs, expiresIn: expiresInMs } = options;
  const backoff = { baseMs: options.backoff, maxMs: options.maxBackoff };
  return { name, key, priority, attempts, maxStalls: options.maxStalls, timeoutMs, expiresInMs, backoff };
}

// Managing

function changeCommand(context: CommandContext, action: keyof typeof ACTIONS): Command {
  const [description, states] = ACTIONS[action];
  const all = action === 'retry' ? 'failed' : action === 'promote' ? 'delayed' : 'such';
  return addFilter(queueCommand(action, description).argument('[id...]'), states)
    .option('--all', `all ${all} jobs`)
    .action(async (name: string, ids: string[], options: Options) => {
      const given = Object.entries(filterOf(options)).filter(([, value]) => value !== undefined);
      if ([ids.length > 0, given.length > 0, options.all].filter(Boolean).length !== 1)
        throw new CommandError(
          `Specify the jobs to ${action} in exactly one way: by ids, by a filter (--state, --job-key, --name), or with --all.`,
        );
      const changed = await changeQueue(options, name, async (queue) => {
        if (ids.length === 0) return queue[action](Object.fromEntries(given));
        const change = async (id: string): Promise<boolean> => {
          const isChanged = await queue[action](id);
          // queue.remove() does not throw for a missing job. On the command line, an unknown id is probably a typo.
          if (!isChanged && action === 'remove') throw jobNotFound(id);
          return isChanged;
        };
        return (await forEachName([...new Set(ids)], change, context)).filter(Boolean).length;
      });
      printResults(context, options, [{ changed }], [`${changed}`]);
    });
}

function rescheduleCommand(terminal: Terminal): Command {
  return queueCommand('reschedule', 'change the delay or the priority of a waiting or delayed job')
    .argument('<id>')
    .option('--delay <duration>', 'the new delay, counted from now', duration)
    .option('--priority <number>', 'the new priority', integer)
    .action(async (name: string, id: string, options: Options) => {
      const { delay: delayMs, priority } = options;
      if ((delayMs ?? priority) === undefined)
        throw new CommandError('Nothing to change: specify --delay or --priority.');
      await changeQueue(options, name, (queue) => queue.reschedule(id, { delayMs, priority }));
      printResults(terminal, options, [{ id }], []);
    });
}

function signalCommand(terminal: Terminal): Command {
  return queueCommand('signal', 'send a signal to a job; prints 0 if it has one of this name already')
    .argument('<id>')
    .argument('<name>', 'the name that the job passes to waitFor')
    .argument('[body]', 'what waitFor resolves to, as JSON', 'null')
    .action(async (name: string, id: string, signal: string, text: string, options: Options) => {
      const body = parseSignal(`${requireJson(text)}`);
      const changed = await changeQueue(options, name, async (queue) => {
        const steps = (await queue.get(id))?.steps ?? [];
        const waits = steps.flatMap((step) =>
          step.type === 'waitFor' && step.state === 'waiting' ? [step.name] : [],
        );
        const isStored = await queue.signal(id, signal, body);
        if (isStored && waits.length > 0 && !waits.includes(signal))
          terminal.err(
            `The signal is stored, but the job is waiting for ${waits.map((wait) => show(wait)).join(', ')}.\n`,
          );
        return Number(isStored);
      });
      printResults(terminal, options, [{ changed }], [`${changed}`]);
    });
}

function pauseCommand(terminal: Terminal, action: 'pause' | 'resume', description: string): Command {
  return queueCommand(action, description).action(async (name: string, options: Options) => {
    await changeQueue(options, name, (queue) => queue[action]());
    printResults(terminal, options, [{ name, isPaused: action === 'pause' }], []);
  });
}

function settingsCommand(terminal: Terminal): Command {
  return queueCommand('settings', 'show or change the order, limits, retention and dead letters of a queue')
    .addHelpText(
      ...examples(
        'tidemark queues settings emails --set limit.rate.jobs=100 --set limit.rate.perMs=1000',
        'tidemark queues settings emails --set limit.rate=null --set keep.failed.count=1000',
      ),
    )
    .option('--set <name=value>', 'change a setting; null removes a limit; repeatable', property)
    .action(async (name: string, options: Options) => {
      const settings = await (options.set ? changeQueue : withQueue)(options, name, async (queue) => {
        let changes = {};
        for (const [path, text] of Object.entries(options.set ?? {})) {
          const isJson = 'value' in valueJson(Buffer.from(text));
          changes = withField(changes, path.split('.'), isJson ? JSON.parse(text) : text);
        }
        if (options.set !== undefined) await queue.configure(changes);
        return queue.settings();
      });
      printResults(
        terminal,
        options,
        [settings],
        table([['setting', 'value'], ...settingRows(settings, [])]),
      );
    });
}

function withField(before: unknown, [name, ...rest]: readonly string[], value: unknown): object {
  const fields = isPlainObject(before) ? before : {};
  return { ...fields, [name]: rest.length === 0 ? value : withField(fields[name], rest, value) };
}

function settingRows(value: unknown, path: readonly string[]): string[][] {
  if (!isPlainObject(value)) return [[path.join('.'), String(value)]];
  return Object.entries(value).flatMap(([name, inner]) => settingRows(inner, [...path, name]));
}

// Schedules

function schedulesCommand(terminal: Terminal): Command {
  return queueCommand('schedules', 'list the schedules of a queue').action((name: string, options: Options) =>
    withQueue(options, name, (queue) => printSchedules(terminal, options, queue)),
  );
}

function scheduleCommand(terminal: Terminal): Command {
  const command = queueCommand('schedule', 'add or replace a schedule, which sends a job at each tick')
    .addHelpText(
      ...examples(`tidemark queues schedule emails digest '{"to":"all"}' --cron '0 3 * * *' --time-zone UTC`),
    )
    .argument('<schedule>', 'the name of the schedule')
    .argument('<value>', 'the value of its jobs, as JSON')
    .option('--cron <expression>', "when to send a job, such as '0 3 * * *'")
    .option('--time-zone <name>', 'the time zone of --cron (default: that of this machine)')
    .addOption(
      new Option('--every <duration>', 'send a job at this interval instead, such as 30s or 2h')
        .argParser(duration)
        .conflicts(['cron', 'timeZone']),
    );
  return addJobOptions(command).action((name: string, schedule: string, text: string, options: Options) => {
    const { cron, timeZone, every: everyMs } = options;
    if ((cron ?? everyMs) === undefined) throw new CommandError('A schedule needs --cron or --every.');
    const value = requireJson(text);
    return changeQueue(options, name, async (queue) => {
      await queue.schedule(
        schedule,
        { cron, timeZone, everyMs } as ScheduleRule,
        value,
        jobOptionsOf(options),
      );
      await printSchedules(terminal, options, queue, schedule);
    });
  });
}

function unscheduleCommand(terminal: Terminal): Command {
  return queueCommand('unschedule', 'remove a schedule, but not the jobs that it has sent')
    .argument('<schedule>', 'the name of the schedule')
    .action(async (name: string, schedule: string, options: Options) => {
      if (!(await changeQueue(options, name, (queue) => queue.unschedule(schedule))))
        throw new CommandError(
          `There is no schedule ${show(schedule)}. \`tidemark queues schedules ${name}\` lists all.`,
        );
      printResults(terminal, options, [{ name: schedule }], []);
    });
}

async function printSchedules(terminal: Terminal, options: Options, queue: Queue<Value>, only?: string) {
  const schedules = (await queue.schedules()).filter(({ name }) => name === (only ?? name));
  const rows = schedules.map(({ name, cron, timeZone, everyMs, nextAt, value }) => [
    name,
    cron === undefined ? `every ${everyMs} ms` : `${cron} (${timeZone})`,
    nextAt === undefined ? 'never' : timeText(nextAt),
    shortened(valueText(value)),
  ]);
  const results = schedules.map(({ value, ...rest }) => ({ ...rest, ...valueJson(value) }));
  const text = table([['schedule', 'rule', 'next', 'value'], ...rows], 'There are no schedules.');
  printResults(terminal, options, results, text);
}

// Arguments

function queueCommand(name: string, description: string): Command {
  return remoteCommand(name, description)
    .argument('<queue>')
    .hook('preAction', (command) => {
      // Catch users who write --key when they mean --job-key. The option would otherwise be ignored with --data, and
      // `remove` would delete jobs regardless of their key.
      const { key, cert, data } = command.opts<Options>();
      if (key !== undefined && (!cert || data !== undefined))
        throw new CommandError('--key is the private key for --cert. For the key of a job, use --job-key.');
    });
}

function addFilter(command: Command, states: readonly JobState[]): Command {
  return command
    .addOption(new Option('--state <state>', 'only jobs in this state').choices(states))
    .option('--job-key <key>', 'only jobs with this key')
    .option('--name <name>', 'only jobs with this name');
}

function filterOf({ state, jobKey, name }: Options) {
  return { state, key: jobKey, name };
}

function withQueue<T>(options: Options, name: string, use: (queue: Queue<Value>) => Promise<T>): Promise<T> {
  return withCluster(options, async (cluster) => use(await existingQueue(cluster, name)));
}

function changeQueue<T>(
  options: Options,
  name: string,
  use: (queue: Queue<Value>) => Promise<T>,
): Promise<T> {
  return changeCluster(options, async (cluster) => use(await existingQueue(cluster, name)), name);
}

/** Opens a queue, and rejects if it does not exist. `client.queue()` alone would create a missing queue. */
async function existingQueue({ client, describe }: RemoteCluster, name: string): Promise<Queue<Value>> {
  await describe([name]);
  return client.queue(name, { value: BYTES });
}

// Output

function jobRow({ id, state, times, name = '', key = '', attempts, value, errors }: JobInfo<Value>) {
  const time = timeText(times.finished ?? times.due ?? times.started ?? times.sent);
  const error = state === 'completed' ? '' : (errors.at(-1)?.message ?? '');
  return [id, state, time, name, key, attempts, shortened(valueText(value)), shortened(error)];
}

function jobText(job: JobInfo<Value>): string[] {
  const { id, state, name, key, priority, stalls } = job;
  const waits = job.steps.flatMap((step) => (step.state === 'waiting' ? [step.name] : []));
  const fields = {
    ...{ id, state, name, key, priority, attempts: `${job.attempts} of ${job.maxAttempts}`, stalls },
    ...Object.fromEntries(Object.entries(job.times).map(([what, time]) => [what, timeText(time)])),
    parent: job.parent && `${job.parent.queue} ${job.parent.id}`,
    origin: job.origin && `${job.origin.queue} ${job.origin.id}`,
    'waits for': state === 'suspended' ? shortened(waits.join(', ')) : undefined,
    value: valueText(job.value),
    progress: JSON.stringify(job.progress),
    result: JSON.stringify(job.result),
  };
  const rows = Object.entries(fields).flatMap(([what, value]) =>
    value === undefined ? [] : [[what, `${value}`]],
  );
  const errors = [...(job.origin?.errors ?? []), ...job.errors].flatMap((error) => [
    '',
    `attempt ${error.attempt}${job.errors.includes(error) ? '' : ' of the origin'}, ${timeText(error.time)}${error.step ? `, in the step ${show(error.step)}` : ''}`,
    ...errorText(error, ''),
  ]);
  const tables = [
    [
      ['step', 'type', 'state', 'attempts', 'started', 'end', 'child', 'result or error'],
      ...job.steps.map(stepRow),
    ],
    [
      ['signal', 'time', 'body'],
      ...job.signals.map(({ name, time, body }) => [name, timeText(time), jsonCell(body)]),
    ],
  ];
  return [
    ...table(rows),
    ...tables.flatMap((each) => (each.length > 1 ? ['', ...table(each)] : [])),
    ...errors,
  ];
}

function stepRow({ name, type, state, attempts, times, child, result, error }: StepInfo): string[] {
  const end = times.finished ?? times.due;
  const outcome = error ? shortened(`${error.name}: ${error.message}`) : jsonCell(result);
  const [started, ended] = [timeText(times.started), end === undefined ? '' : timeText(end)];
  return [
    name,
    type,
    state,
    `${attempts ?? ''}`,
    started,
    ended,
    child ? `${child.queue} ${child.id}` : '',
    outcome,
  ];
}

function jsonCell(value: unknown): string {
  return shortened(JSON.stringify(value) ?? '');
}

function errorText(
  { name, message, code, stack = '', cause, errors = [] }: ErrorData,
  prefix: string,
): string[] {
  // A stack trace normally includes the message. Add the message if it does not, as when it was changed afterwards.
  const text = stack !== '' && stack.includes(message) ? stack : `${name}: ${message}\n${stack}`;
  const lines = `${prefix}${text}`.trimEnd().split('\n');
  if (code !== undefined) lines.push(`code: ${code}`);
  const causes = errors.concat(cause ?? []).flatMap((each) => errorText(each, 'caused by '));
  return [...lines.map((line) => `  ${printable(line)}`), ...causes];
}

function jobJson({ value, cursor: _, ...job }: JobInfo<Value>): object {
  return { ...job, ...valueJson(value) };
}

function idJson(id: string): object {
  return { id };
}

/**
 * Converts a job's value for --json. The result has the field `value` for JSON, `valueText` for other text, or
 * `valueBase64` for binary data. For a corrupt value, the result is empty.
 */
function valueJson(bytes: Value | undefined): { value: unknown } | Record<string, string> {
  if (bytes === undefined) return {};
  if (bytes === null) return { value: null };
  if (!isUtf8(bytes)) return { valueBase64: bytes.toString('base64') };
  try {
    return { value: parseExact(bytes.toString()) };
  } catch {
    return { valueText: bytes.toString() };
  }
}

function valueText(bytes: Value | undefined): string {
  if (bytes === undefined) return '(corrupt)';
  if (bytes === null) return 'null';
  return isUtf8(bytes) ? bytes.toString() : `0x${bytes.toString('hex')}`;
}

function shortened(text: string): string {
  return text.length > MAX_CELL_LENGTH ? `${text.slice(0, MAX_CELL_LENGTH - 3)}...` : text;
}

function timeText(time: number): string {
  // A job from a Kafka producer can have any timestamp. If that is not a valid date, print the number.
  return new Date(time).toJSON() ?? String(time);
}

function minutes(ms: number): string {
  return ms < 60_000 ? '<1 min' : `${Math.floor(ms / 60_000)} min`;
}
