import { Command, Option } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import type { Queue } from '../queue/client/queue.ts';
import { wholeNumber } from './arguments.ts';
import { CommandError, type ExitCode, type Terminal } from './command-line.ts';
import { Output } from './output.ts';
import {
  BOOTSTRAP,
  type CommandContext,
  forEachName,
  JSON_LINES,
  type RemoteCluster,
  type RemoteOptions,
  withCluster,
} from './remote.ts';
import { table } from './table.ts';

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

export function queuesCommand(terminal: Terminal, done: (code: ExitCode) => void): Command {
  return new Command('queues')
    .description('list queues, inspect and manage jobs, retry dead letters')
    .addCommand(listCommand({ terminal, done }), { isDefault: true })
    .addCommand(peekCommand(terminal))
    .addCommand(findCommand(terminal))
    .addCommand(
      changeCommand(terminal, 'retry', 'move dead letters back to the queue', (queue, ids) =>
        queue.deadLetters.resend(ids),
      ).argument('[id...]', 'only these jobs'),
    )
    .addCommand(
      changeCommand(terminal, 'promote', 'make delayed jobs available now', (queue, ids) =>
        queue.promote(ids),
      ).argument('[id...]', 'only these jobs'),
    )
    .addCommand(
      changeCommand(terminal, 'remove', 'delete jobs that are not running', (queue, ids = []) =>
        queue.remove(ids),
      ).argument('<id...>'),
    )
    .addCommand(pauseCommand('pause', 'stop delivering jobs to workers', (queue) => queue.pause()))
    .addCommand(pauseCommand('resume', 'resume delivering jobs to workers', (queue) => queue.resume()))
    .addCommand(
      changeCommand(
        terminal,
        'purge',
        'delete all jobs that are not running, including dead letters',
        (queue) => queue.purge(),
      ),
    );
}

function listCommand(context: CommandContext): Command {
  return new Command('list')
    .description('count the jobs of all queues, or of the given ones (default)')
    .argument('[queue...]')
    .addOption(BOOTSTRAP)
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
      const output = new Output(context.terminal, options.json === true);
      if (options.json) for (const queue of queues) output.line('', queue);
      const rows = queues.map((queue) => [
        queue.name,
        ...STATES.map((state) => queue[state]),
        queue.donePerMinute,
        queue.failedPerMinute,
        queue.waiting === 0 ? '' : minutes(queue.oldestWaitingMs),
        queue.isPaused ? 'paused' : '',
      ]);
      const headers = ['queue', ...STATES, 'done/min', 'failed/min', 'oldest', ''];
      output.text(rows.length === 0 ? ['There are no queues.'] : table([headers, ...rows]));
      output.flush();
    });
}

function minutes(ms: number): string {
  return ms < 60_000 ? '<1 min' : `${Math.floor(ms / 60_000)} min`;
}

function peekCommand(terminal: Terminal): Command {
  return new Command('peek')
    .description('show jobs without receiving them')
    .argument('<queue>')
    .addOption(new Option('--state <state>', 'show jobs in this state').choices(STATES).default('waiting'))
    .option('--count <number>', 'show at most this many jobs', wholeNumber, 10)
    .addOption(BOOTSTRAP)
    .option(...JSON_LINES)
    .action(async (name: string, options: PeekOptions) => {
      const { state, count: max } = options;
      const jobs = await withCluster(options, async (cluster) =>
        (await existingQueue(cluster, name)).peek({ state, max }),
      );
      const output = new Output(terminal, options.json === true);
      if (options.json) for (const job of jobs) output.line('', job);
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
      output.text(table([['id', 'priority', 'attempts', ...due, 'value', 'error'], ...rows]));
      output.flush();
    });
}

function findCommand(terminal: Terminal): Command {
  return new Command('find')
    .description('show the state of a job')
    .argument('<queue>')
    .argument('<id>')
    .addOption(BOOTSTRAP)
    .option(...JSON_LINES)
    .action(async (name: string, id: string, options: RemoteOptions) => {
      const job = await withCluster(options, async (cluster) =>
        (await existingQueue(cluster, name)).find(id),
      );
      if (job.state === 'unknown')
        throw new CommandError(`The queue '${name}' has never had a job with the id ${id}.`);
      const output = new Output(terminal, options.json === true);
      if (options.json) output.line('', job);
      const { state, attempts = '', dueMs, value, reason = '' } = job;
      const due = dueMs === undefined ? '' : new Date(dueMs).toISOString();
      output.text(
        table([
          ['id', 'state', 'attempts', 'due', 'value', 'error'],
          [id, state, attempts, due, JSON.stringify(value) ?? '', reason],
        ]),
      );
      output.flush();
    });
}

function changeCommand(
  terminal: Terminal,
  name: string,
  description: string,
  change: (queue: Queue, ids: readonly string[] | undefined) => Promise<number>,
): Command {
  return new Command(name)
    .description(description)
    .argument('<queue>')
    .addOption(BOOTSTRAP)
    .action(async (queue: string, ...rest: unknown[]) => {
      const ids = Array.isArray(rest[0]) && rest[0].length > 0 ? (rest[0] as string[]) : undefined;
      const options = rest.find((each) => !Array.isArray(each)) as RemoteOptions;
      const changed = await withCluster(options, async (cluster) =>
        change(await existingQueue(cluster, queue), ids),
      );
      terminal.out(`${changed}\n`);
      const missing = (ids?.length ?? changed) - changed;
      if (missing > 0)
        throw new CommandError(`The queue '${queue}' has no such job for ${missing} of these ids.`);
    });
}

function pauseCommand(name: string, description: string, act: (queue: Queue) => Promise<void>): Command {
  return new Command(name)
    .description(description)
    .argument('<queue>')
    .addOption(BOOTSTRAP)
    .action(async (queue: string, options: RemoteOptions) => {
      await withCluster(options, async (cluster) => act(await existingQueue(cluster, queue)));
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

/** Fails if the queue does not exist, where `client.queue()` alone would create it. */
async function existingQueue({ client, describe }: RemoteCluster, name: string): Promise<Queue> {
  await describe([name]);
  return client.queue(name);
}
