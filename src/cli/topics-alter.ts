import { Command } from 'commander';
import type { PropertyName, TopicConfigInput } from '../engine/common/config.ts';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import { property, repeated, wholeNumber } from './arguments.ts';
import { CommandError, examples, type Terminal } from './command-line.ts';
import { Output } from './output.ts';
import {
  BOOTSTRAP,
  type ChangeOptions,
  DRY_RUN,
  JSON_LINES,
  type RemoteCluster,
  withCluster,
} from './remote.ts';
import { table } from './table.ts';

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

export function alterCommand(terminal: Terminal): Command {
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
