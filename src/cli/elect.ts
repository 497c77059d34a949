import type { Command } from 'commander';
import type { ElectionResult } from '../engine/common/status-types.ts';
import type { DescribedTopic } from '../kafka/client/cluster-description.ts';
import { type CommandContext, ExitCode } from './command-line.ts';
import { printResults, table } from './output.ts';
import { type ChangeOptions, changeCluster, DRY_RUN, JSON_LINES, remoteCommand } from './remote.ts';

interface ElectOptions extends ChangeOptions {
  readonly unclean?: true;
}

export function electCommand(context: CommandContext): Command {
  return remoteCommand('elect', 'elect the preferred (first) replica of each partition as its leader')
    .argument('[topic...]', 'only the partitions of these topics')
    .option(
      '--unclean',
      'instead, elect the replica with the longest log for leaderless partitions; records that it lacks are lost',
    )
    .option(...DRY_RUN)
    .option(...JSON_LINES)
    .action(async (names: string[], options: ElectOptions) => {
      const topics = names.length > 0 ? names : undefined;
      const type = options.unclean ? 'unclean' : 'preferred';
      const results = await changeCluster(options, async ({ client, describe }) => {
        const described = await describe(topics);
        return options.dryRun
          ? described.topics.flatMap((topic) => predictElection(topic, type))
          : client.admin.electLeaders({ type, topics });
      });
      const rows = results.map(({ topic, partition, leader, error = '' }) => [
        topic,
        partition,
        leader === -1 ? 'none' : leader,
        error,
      ]);
      const text = table(
        [['topic', 'partition', 'leader', 'error'], ...rows],
        'No partition needs an election.',
      );
      printResults(context, options, results, text);
      if (results.some(({ error }) => error !== undefined)) context.setExitCode(ExitCode.FAILED);
    });
}

/**
 * Predicts the results of an election, for --dry-run. The winner of an unclean election is not known in advance, so its
 * result has the leader -1.
 */
function predictElection(
  { name: topic, partitions }: DescribedTopic,
  type: 'preferred' | 'unclean',
): ElectionResult[] {
  return partitions.flatMap(({ partition, leader, replicas, isr }): ElectionResult[] => {
    const [preferred] = replicas;
    if (type === 'unclean') return leader === -1 ? [{ topic, partition, leader }] : [];
    if (leader === preferred) return [];
    if (isr.includes(preferred)) return [{ topic, partition, leader: preferred }];
    const error = `Broker ${preferred} is not in sync.`;
    return [{ topic, partition, leader, code: 'PREFERRED_LEADER_NOT_AVAILABLE', error }];
  });
}
