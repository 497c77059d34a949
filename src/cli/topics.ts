import { Command } from 'commander';
import type { PropertyName, TopicConfigInput } from '../engine/common/config.ts';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import type { DescribedTopic } from '../kafka/client/cluster-description.ts';
import { property, repeated, type TopicArgument, topic, wholeNumber } from './arguments.ts';
import { type CommandContext, CommandError, examples, type Terminal } from './command-line.ts';
import { printResults, table } from './output.ts';
import {
  type ChangeOptions,
  changeCluster,
  DRY_RUN,
  forEachName,
  JSON_LINES,
  type RemoteCluster,
  type RemoteOptions,
  remoteCommand,
  withCluster,
  withTopic,
} from './remote.ts';
import { topicsText } from './status-text.ts';
import { verifyCommand } from './topics-verify.ts';

interface CreateOptions extends RemoteOptions {
  readonly replicas?: number;
  readonly config?: Readonly<Record<string, string>>;
}

export function topicsCommand(context: CommandContext): Command {
  return new Command('topics')
    .description('list, create, alter, verify and delete topics')
    .addCommand(listCommand(context), { isDefault: true })
    .addCommand(createCommand(context))
    .addCommand(alterCommand(context))
    .addCommand(verifyCommand(context))
    .addCommand(deleteCommand(context));
}

function listCommand(context: CommandContext): Command {
  return remoteCommand('list', 'list all topics, or the partitions of the given ones (default)')
    .argument('[topic...]')
    .option(...JSON_LINES)
    .action(async (names: string[], options: RemoteOptions) => {
      const shown = await withCluster(options, async ({ describe }) => {
        if (names.length === 0) return (await describe()).topics.filter(({ isInternal }) => !isInternal);
        return forEachName(names, async (name) => (await describe([name])).topics[0], context);
      });
      const text = names.length === 0 ? topicsText(shown) : table(partitionRows(shown));
      printResults(context, options, shown, text);
    });
}

function createCommand(context: CommandContext): Command {
  return remoteCommand('create', 'create topics')
    .addHelpText(
      ...examples(
        'tidemark topics create orders:3 invoices',
        'tidemark topics create sessions --config cleanup.policy=compact',
      ),
    )
    .argument('<topic...>', 'a name, or a name with its number of partitions: orders:3', topic)
    .option(
      '--replicas <number>',
      'the replication factor (default: the number of brokers, up to 3)',
      wholeNumber,
    )
    .option('--config <name=value>', 'set a topic property; repeatable', property)
    .action(async (topics: TopicArgument[], options: CreateOptions) => {
      const { config = {}, replicas: replicationFactor } = options;
      const partitionsOf = new Map(topics.map(({ name, partitions }) => [name, partitions]));
      await changeCluster(options, ({ client: { admin } }) => {
        const create = (name: string) =>
          admin.createTopic(name, { config, partitions: partitionsOf.get(name), replicationFactor });
        return forEachName([...partitionsOf.keys()], create, context);
      });
    });
}

function deleteCommand(context: CommandContext): Command {
  return remoteCommand('delete', 'delete topics and their records')
    .argument('<topic...>')
    .action(async (names: string[], options: RemoteOptions) => {
      await changeCluster(options, (cluster) => {
        const remove = (name: string) => withTopic(cluster, name, cluster.client.admin.deleteTopic(name));
        return forEachName(names, remove, context);
      });
    });
}

function partitionRows(topics: readonly DescribedTopic[]): (string | number)[][] {
  const rows = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partition, leader, replicas, isr, logStart, hwm }) => [
      name,
      partition,
      leader === -1 ? 'none' : leader,
      replicas.join(','),
      isr.join(','),
      logStart,
      hwm,
    ]),
  );
  return [['topic', 'partition', 'leader', 'replicas', 'in sync', 'first offset', 'next offset'], ...rows];
}

interface AlterOptions extends ChangeOptions {
  readonly partitions?: number;
  readonly config?: Readonly<Record<string, string>>;
  readonly reset?: readonly string[];
}

interface Change {
  readonly topic: string;
  /** A property name, or 'partitions'. */
  readonly what: string;
  readonly before: number | string;
  readonly after: number | string;
}

function alterCommand(terminal: Terminal): Command {
  return remoteCommand('alter', 'change topic properties, or add partitions')
    .addHelpText(
      ...examples('tidemark topics alter orders --partitions 6 --config retention.ms=3600000 --dry-run'),
    )
    .argument('<topic...>')
    .option('--config <name=value>', 'set a property; repeatable', property)
    .option('--reset <name>', 'reset a property to its default; repeatable', repeated)
    .option('--partitions <number>', 'the new total number of partitions', wholeNumber)
    .option(...DRY_RUN)
    .option(...JSON_LINES)
    .action(async (topics: string[], options: AlterOptions) => {
      const { partitions, config, reset, dryRun } = options;
      if ((partitions ?? config ?? reset) === undefined)
        throw new CommandError('Nothing to change: specify --config, --reset or --partitions.');
      const changes = await changeCluster(options, async (cluster) => {
        const found: Change[] = [];
        for (const topic of topics) found.push(...(await changesOf(cluster, topic, options)));
        // Validate the changes for all topics first, so that no topic is altered if any change is invalid.
        for (const topic of topics) await alter(cluster, topic, options, true);
        if (!dryRun) for (const topic of topics) await alter(cluster, topic, options, false);
        return found;
      });
      const rows = changes.map(({ topic, what, before, after }) => [topic, what, `${before}`, `${after}`]);
      const text = table([['topic', 'what', 'before', 'after'], ...rows], 'Nothing changes.');
      printResults(terminal, options, changes, text);
    });
}

async function changesOf(
  { client, describe }: RemoteCluster,
  topic: string,
  { partitions, config = {}, reset = [] }: AlterOptions,
): Promise<Change[]> {
  const [described] = (await describe([topic])).topics;
  const count = described.partitions.length;
  const current: Readonly<Record<string, { readonly value: number | string; readonly source: string }>> =
    await client.admin.describeTopicConfig(topic);
  const known = Object.keys(current);
  const unknown = reset.find((name) => !known.includes(name));
  if (unknown !== undefined)
    throw new CommandError(
      `Unknown property '${unknown}'.${didYouMean(unknown, known) || ` \`tidemark configs ${topic}\` lists all.`}`,
    );
  return [
    { topic, what: 'partitions', before: count, after: partitions ?? count },
    ...Object.entries(config).map(([what, after]) => ({ topic, what, before: current[what]?.value, after })),
    ...reset
      .filter((what) => current[what]?.source === 'topic')
      .map((what) => ({ topic, what, before: current[what].value, after: 'default' })),
  ].filter(({ before, after }) => `${before}` !== `${after}`);
}

async function alter(
  { client: { admin } }: RemoteCluster,
  topic: string,
  { partitions, config = {}, reset = [] }: AlterOptions,
  validateOnly: boolean,
): Promise<void> {
  const change = { set: config as TopicConfigInput, remove: reset as PropertyName[], validateOnly };
  if (Object.keys(config).length + reset.length > 0) await admin.alterTopicConfig(topic, change);
  if (partitions !== undefined) await admin.createPartitions(topic, partitions, { validateOnly });
}
