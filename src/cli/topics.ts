import { Command } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import type { PropertyName, TopicConfigInput } from '../engine/common/config.ts';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import type { DescribedTopic } from '../kafka/client/cluster-description.ts';
import { property, repeated, type TopicArgument, topic, wholeNumber } from './arguments.ts';
import { CommandError, type ExitCode, examples, type Terminal } from './command-line.ts';
import { Output } from './output.ts';
import {
  BOOTSTRAP,
  type ChangeOptions,
  DRY_RUN,
  eachOf,
  JSON_LINES,
  type RemoteCluster,
  type RemoteOptions,
  type Surroundings,
  withCluster,
  withTopic,
} from './remote.ts';
import { topicsText } from './status-text.ts';
import { table } from './table.ts';

interface CreateOptions extends RemoteOptions {
  readonly replicas?: number;
  readonly config?: Readonly<Record<string, string>>;
}

export function topicsCommand(terminal: Terminal, done: (code: ExitCode) => void): Command {
  const surroundings = { terminal, done };
  return new Command('topics')
    .description('list, create, change and delete the topics of a running cluster')
    .addCommand(listCommand(surroundings), { isDefault: true })
    .addCommand(createCommand(surroundings))
    .addCommand(alterCommand(terminal))
    .addCommand(deleteCommand(surroundings));
}

function listCommand(surroundings: Surroundings): Command {
  return new Command('list')
    .description('show all topics, or the partitions of the named ones (default)')
    .argument('[topic...]')
    .addOption(BOOTSTRAP)
    .option(...JSON_LINES)
    .action(async (names: string[], options: RemoteOptions) => {
      const output = new Output(surroundings.terminal, options.json === true);
      const shown = await withCluster(options, async ({ describe }) => {
        if (names.length === 0) return (await describe()).topics.filter(({ isInternal }) => !isInternal);
        return eachOf(names, async (name) => (await describe([name])).topics[0], surroundings);
      });
      if (options.json) for (const each of shown) output.line('', each);
      output.text(names.length === 0 ? topicsText(shown) : table(partitionRows(shown)));
      output.flush();
    });
}

function createCommand(surroundings: Surroundings): Command {
  return new Command('create')
    .description('create topics')
    .addHelpText(
      ...examples(
        'tidemark topics create orders:3 invoices',
        'tidemark topics create sessions --config cleanup.policy=compact',
      ),
    )
    .argument('<topic...>', 'a name, or a name with its number of partitions: orders:3', topic)
    .addOption(BOOTSTRAP)
    .option(
      '--replicas <number>',
      'how many brokers have each partition (default: all, up to 3)',
      wholeNumber,
    )
    .option('--config <name=value>', 'a property of the topics, and others by repeating the option', property)
    .action(async (topics: TopicArgument[], options: CreateOptions) => {
      const { config = {}, replicas: replicationFactor } = options;
      const partitionsOf = new Map(topics.map(({ name, partitions }) => [name, partitions]));
      const create = ({ admin }: Client, name: string): Promise<void> => {
        const partitions = partitionsOf.get(name);
        return admin.createTopic(name, {
          config,
          ...(partitions !== undefined && { partitions }),
          ...(replicationFactor !== undefined && { replicationFactor }),
        });
      };
      await withCluster(options, ({ client }) =>
        eachOf([...partitionsOf.keys()], (name) => create(client, name), surroundings),
      );
    });
}

function deleteCommand(surroundings: Surroundings): Command {
  return new Command('delete')
    .description('delete topics and their records')
    .argument('<topic...>')
    .addOption(BOOTSTRAP)
    .action(async (names: string[], options: RemoteOptions) => {
      await withCluster(options, (cluster) => {
        const remove = (name: string) => withTopic(cluster, name, cluster.client.admin.deleteTopic(name));
        return eachOf(names, remove, surroundings);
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
  /** The name of a property, or 'partitions'. */
  readonly what: string;
  readonly before: number | string;
  readonly after: number | string;
}

function alterCommand(terminal: Terminal): Command {
  return new Command('alter')
    .description('change the properties of topics, and give them more partitions')
    .addHelpText(
      ...examples('tidemark topics alter orders --partitions 6 --config retention.ms=3600000 --dry-run'),
    )
    .argument('<topic...>')
    .option('--config <name=value>', 'a property to set, and others by repeating the option', property)
    .option(
      '--reset <name>',
      'a property to reset to its default, and others by repeating the option',
      repeated,
    )
    .option('--partitions <number>', 'how many partitions each topic gets in total', wholeNumber)
    .option(...DRY_RUN)
    .addOption(BOOTSTRAP)
    .option(...JSON_LINES)
    .action(async (topics: string[], options: AlterOptions) => {
      const { partitions, config, reset, dryRun } = options;
      if ((partitions ?? config ?? reset) === undefined)
        throw new CommandError('Nothing to change: give --config, --reset or --partitions.');
      const changes = await withCluster(options, async (cluster) => {
        const found: Change[] = [];
        for (const topic of topics) found.push(...(await changesOf(cluster, topic, options)));
        // All changes are tried first, so that a mistake changes nothing.
        for (const topic of topics) await alter(cluster, topic, options, true);
        if (!dryRun) for (const topic of topics) await alter(cluster, topic, options, false);
        return found;
      });
      const output = new Output(terminal, options.json === true);
      if (options.json) for (const change of changes) output.line('', change);
      const rows = changes.map(({ topic, what, before, after }) => [topic, what, `${before}`, `${after}`]);
      output.text(
        rows.length === 0 ? ['Nothing changes.'] : table([['topic', 'what', 'before', 'after'], ...rows]),
      );
      output.flush();
    });
}

async function changesOf(
  { client, describe }: RemoteCluster,
  topic: string,
  { partitions, config = {}, reset = [] }: AlterOptions,
): Promise<Change[]> {
  const [described] = (await describe([topic])).topics;
  const count = described.partitions.length;
  const present: Readonly<Record<string, { readonly value: number | string; readonly source: string }>> =
    await client.admin.describeTopicConfig(topic);
  const known = Object.keys(present);
  const unknown = reset.find((name) => !known.includes(name));
  if (unknown !== undefined)
    throw new CommandError(
      `Unknown property '${unknown}'.${didYouMean(unknown, known) || ` \`tidemark configs ${topic}\` lists all.`}`,
    );
  return [
    { topic, what: 'partitions', before: count, after: partitions ?? count },
    ...Object.entries(config).map(([what, after]) => ({ topic, what, before: present[what]?.value, after })),
    ...reset
      .filter((what) => present[what]?.source === 'topic')
      .map((what) => ({ topic, what, before: present[what].value, after: 'default' })),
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
