import { Command } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import type { DescribedTopic } from '../kafka/client/cluster-description.ts';
import { property, type TopicArgument, topic, wholeNumber } from './arguments.ts';
import { type ExitCode, examples, type Terminal } from './command-line.ts';
import { Output } from './output.ts';
import {
  BOOTSTRAP,
  eachOf,
  JSON_LINES,
  type RemoteOptions,
  type Surroundings,
  withCluster,
  withTopic,
} from './remote.ts';
import { topicsText } from './status-text.ts';
import { table } from './table.ts';
import { alterCommand } from './topics-alter.ts';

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
