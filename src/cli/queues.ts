// @ts-nocheck
import { Command, Option } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import type { Queue } from '../queue/client/queue.ts';
import { wholeNumber } from './arguments.ts';
import { type CommandContext, CommandError, type Terminal } from './command-line.ts';
import { printResults, table } from './output.ts';
import {
  forEachName,
  JSON_LINES,
  type RemoteCluster,
  type RemoteOptions,
  remoteCommand,
  withCluster,
} from './remote.ts';

/** Errors after which a topic may still be a queue. Deleted topics are skipped later. */
const UNKNOWN_POLICY_CODES: ReadonlySet<string> = new Set([
  'TOPIC_AUTHORIZATION_FAILED',
  'UNKNOWN_TOPIC_OR_PARTITION',
]);
const STATES = ['waiting', 'delayed', 'running', 'dead'] as const;

interface PeekOptions extends RemoteOptions {
  readonly state: (typeof STATES)[number];
  readonly count: number;
}

export function queuesCommand(context: CommandContext): Command {
  return new Command('queues')
    .description('list queues, inspect and manage jobs, retry dead letters')
    .addCommand(listCommand(context), { isDefault: true })
    .addCommand(peekCommand(context))
    .addCommand(findCommand(context))
    .addCommand(
      changeCommand(context, 'retry', 'move dead letters back to the queue', (queue, ids) =>
        queue.deadLetters.resend(ids),
      ).argument('[id...]', 'only these jobs'),
    )
    .addCommand(
      changeCommand(context, 'promote', 'make delayed jobs available now', (queue, ids) =>
        queue.promote(ids),
      ).argument('[id...]', 'only these jobs'),
    )
    .addCommand(
      changeCommand(context, 'remove', 'delete jobs that are not running', (queue, ids = []) =>
        queue.remove(ids),
      ).argument('<id...>'),
    )
    .addCommand(pauseCommand('pause', 'stop delivering jobs to workers', (queue) => queue.pause()))
    .addCommand(pauseCommand('resume', 'resume delivering jobs to workers', (queue) => queue.resume()))
    .addCommand(
      changeCommand(
        context,
        'purge',
        'delete all jobs that are not running, including dead letters',
        (queue) => queue.purge(),
      ),
    );
}

function listCommand(context: CommandContext): Command {
  return remoteCommand('list', 'count the jobs of all queues, or of the given ones (default)')
    .argument('[queue...]')
    .option(...JSON_LINES)
    .action(async (names: string[], options: RemoteOptions) => {
      const queues = await withCluster(options, async (cluster) => {
        const isListed = names.length === 0;
        const all = isListed ? await possibleQueues(cluster.client) : names;
        const statsOf = async (name: string) => ({
          name,
          ...(await (await existingQueue(cluster, name)).stats()),
        });
        return forEachName(all, statsOf, context, isListed);
      });
      const rows = queues.map((queue) => [
        queue.name,
        ...STATES.map((state) => queue[state]),
        queue.donePerMinute,
        queue.failedPerMinute,
        queue.waiting === 0 ? '' : minutes(queue.oldestWaitingMs),
        queue.isPaused ? 'paused' : '',
      ]);
      const headers = ['queue', ...STATES, 'done/min', 'failed/min', 'oldest', ''];
      printResults(context, options, queues, table([headers, ...rows], 'There are no queues.'));
    });
}

function minutes(ms: number): string {
  return ms < 60_000 ? '<1 min' : `${Math.floor(ms / 60_000)} min`;
}

function peekCommand(terminal: Terminal): Command {
  return remoteCommand('peek', 'show jobs without receiving them')
    .argument('<queue>')
    .addOption(new Option('--state <state>', 'show jobs in this state').choices(STATES).default('waiting'))
    .option('--count <number>', 'show at most this many jobs', wholeNumber, 10)
    .option(...JSON_LINES)
    .action(async (name: string, options: PeekOptions) => {
      const { state, count: max } = options;
      const jobs = await withQueue(options, name, (queue) => queue.peek({ state, max }));
      const isDelayed = state === 'delayed';
      const rows = jobs.map(({ id, priority, attempts, dueMs = 0, value, reason }) => [
        id,
        priority,
        attempts,
        ...(isDelayed ? [new Date(dueMs).toISOString()] : []),
        JSON.stringify(value),
        reason,
      ]);
      const due = isDelayed ? ['due'] : [];
      const text = table([['id', 'priority', 'attempts', ...due, 'value', 'error'], ...rows]);
      printResults(terminal, options, jobs, text);
    });
}

function findCommand(terminal: Terminal): Command {
  return remoteCommand('find', 'show the state of a job')
    .argument('<queue>')
    .argument('<id>')
    .option(...JSON_LINES)
    .action(async (name: string, id: string, options: RemoteOptions) => {
      const job = await withQueue(options, name, (queue) => queue.find(id));
      if (job.state === 'unknown')
        throw new CommandError(`The queue '${name}' has never had a job with the id ${id}.`);
      const { state, attempts = '', dueMs, value, reason = '' } = job;
      const due = dueMs === undefined ? '' : new Date(dueMs).toISOString();
      const headers = ['id', 'state', 'attempts', 'due', 'value', 'error'];
      const row = [id, state, attempts, due, JSON.stringify(value) ?? '', reason];
      printResults(terminal, options, [job], table([headers, row]));
    });
}

function changeCommand(
  terminal: Terminal,
  name: string,
  description: string,
  change: (queue: Queue, ids: readonly string[] | undefined) => Promise<number>,
): Command {
  return remoteCommand(name, description)
    .argument('<queue>')
    .action(async (queue: string, ...rest: unknown[]) => {
      const ids = Array.isArray(rest[0]) && rest[0].length > 0 ? (rest[0] as string[]) : undefined;
      const options = rest.find((each) => !Array.isArray(each)) as RemoteOptions;
      const changed = await withQueue(options, queue, (opened) => change(opened, ids));
      terminal.out(`${changed}\n`);
      const missing = (ids?.length ?? changed) - changed;
      if (missing > 0)
        throw new CommandError(`The queue '${queue}' has no such job for ${missing} of these ids.`);
    });
}

function pauseCommand(name: string, description: string, act: (queue: Queue) => Promise<void>): Command {
  return remoteCommand(name, description)
    .argument('<queue>')
    .action((queue: string, options: RemoteOptions) => withQueue(options, queue, act));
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

function withQueue<T>(options: RemoteOptions, name: string, use: (queue: Queue) => Promise<T>): Promise<T> {
  return withCluster(options, async (cluster) => use(await existingQueue(cluster, name)));
}

/** Fails if the queue does not exist, where `client.queue()` alone would create it. */
async function existingQueue({ client, describe }: RemoteCluster, name: string): Promise<Queue> {
  await describe([name]);
  return client.queue(name);
}
