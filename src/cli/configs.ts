import type { Command } from 'commander';
import type { TopicConfigDescription } from '../engine/shared/admin-requests.ts';
import type { CommandContext } from './command-line.ts';
import { printResults, table } from './output.ts';
import {
  forEachName,
  JSON_LINES,
  type RemoteOptions,
  remoteCommand,
  withCluster,
  withTopic,
} from './remote.ts';

export function configsCommand(context: CommandContext): Command {
  return remoteCommand(
    'configs',
    'show the overridden properties of all topics, or all properties of the given ones',
  )
    .argument('[topic...]')
    .option(...JSON_LINES)
    .action(async (names: string[], options: RemoteOptions) => {
      const rows = await withCluster(options, async (cluster) => {
        const { admin } = cluster.client;
        const isListed = names.length === 0;
        const rowsFor = async (topic: string) =>
          rowsOf(topic, await withTopic(cluster, topic, admin.describeTopicConfig(topic)));
        const topics = isListed ? await admin.listTopics() : names;
        return (await forEachName(topics, rowsFor, context, isListed)).flat();
      });
      const shown = names.length > 0 ? rows : rows.filter(({ source }) => source === 'topic');
      const cells = shown.map(({ topic, property, value, source }) => [
        topic,
        property,
        String(value),
        source,
      ]);
      const text = table(
        [['topic', 'property', 'value', 'source'], ...cells],
        'All topics have the default properties.',
      );
      printResults(context, options, shown, text);
    });
}

function rowsOf(topic: string, config: TopicConfigDescription) {
  return Object.entries(config).map(([property, { value, source }]) => ({ topic, property, value, source }));
}
