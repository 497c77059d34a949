import { Command } from 'commander';
import type { TopicConfigDescription } from '../engine/shared/admin-requests.ts';
import type { ExitCode, Terminal } from './command-line.ts';
import { Output } from './output.ts';
import { BOOTSTRAP, forEachName, JSON_LINES, type RemoteOptions, withCluster, withTopic } from './remote.ts';
import { table } from './table.ts';

export function configsCommand(terminal: Terminal, done: (code: ExitCode) => void): Command {
  return new Command('configs')
    .description('show the overridden properties of all topics, or all properties of the given ones')
    .argument('[topic...]')
    .addOption(BOOTSTRAP)
    .option(...JSON_LINES)
    .action(async (names: string[], options: RemoteOptions) => {
      const rows = await withCluster(options, async (cluster) => {
        const { admin } = cluster.client;
        const isListed = names.length === 0;
        const rowsFor = async (topic: string) =>
          rowsOf(topic, await withTopic(cluster, topic, admin.describeTopicConfig(topic)));
        const topics = isListed ? await admin.listTopics() : names;
        return (await forEachName(topics, rowsFor, { terminal, done }, isListed)).flat();
      });
      const shown = names.length > 0 ? rows : rows.filter(({ source }) => source === 'topic');
      const output = new Output(terminal, options.json === true);
      if (options.json) for (const row of shown) output.line('', row);
      const cells = shown.map(({ topic, property, value, source }) => [
        topic,
        property,
        String(value),
        source,
      ]);
      output.text(
        cells.length === 0
          ? ['All topics have the default properties.']
          : table([['topic', 'property', 'value', 'source'], ...cells]),
      );
      output.flush();
    });
}

function rowsOf(topic: string, config: TopicConfigDescription) {
  return Object.entries(config).map(([property, { value, source }]) => ({ topic, property, value, source }));
}
