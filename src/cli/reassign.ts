import { Command } from 'commander';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import type { Reassignment } from '../engine/common/status-types.ts';
import { Replacement } from '../engine/core/metadata/replacement.ts';
import type { PartitionName } from '../engine/shared/admin-requests.ts';
import type { ClusterDescription } from '../kafka/client/cluster-description.ts';
import { wholeNumber, wholeNumbers } from './arguments.ts';
import { CommandError, examples, type Terminal } from './command-line.ts';
import { Output } from './output.ts';
import { BOOTSTRAP, type ChangeOptions, DRY_RUN, JSON_LINES, withCluster } from './remote.ts';
import { table } from './table.ts';

interface ReassignOptions extends ChangeOptions {
  readonly all?: true;
  readonly brokers?: readonly number[];
  readonly replicas?: number;
  readonly cancel?: true;
}

/** A partition whose replicas change, and the brokers that have them before and afterwards. */
interface Move extends PartitionName {
  readonly before: readonly number[];
  readonly after: readonly number[];
}

export function reassignCommand(terminal: Terminal): Command {
  return new Command('reassign')
    .description(
      'move the replicas of topics to other brokers of a running cluster, or show the moves under way',
    )
    .addHelpText(...examples('tidemark reassign orders --brokers 1,2 --replicas 2 --dry-run'))
    .argument('[topic...]')
    .option('--all', 'all topics, also those that the cluster keeps for itself')
    .option(
      '--brokers <ids>',
      'the brokers that may have the replicas, with commas between them',
      wholeNumbers,
    )
    .option('--replicas <number>', 'how many replicas each partition gets', wholeNumber)
    .option('--cancel', 'end the moves under way: the partitions keep the replicas that they had')
    .option(...DRY_RUN)
    .addOption(BOOTSTRAP)
    .option(...JSON_LINES)
    .action(async (topics: string[], options: ReassignOptions) => {
      const { all: isAll = false, brokers, replicas, cancel, dryRun } = options;
      const isMove = (brokers ?? replicas) !== undefined;
      if (isAll && topics.length > 0) throw new CommandError('Name topics, or give --all.');
      if (isMove && cancel) throw new CommandError('--cancel goes without --brokers and --replicas.');
      if (isMove && !isAll && topics.length === 0)
        throw new CommandError('--brokers and --replicas need the names of topics, or --all.');
      const moves = await withCluster(options, async ({ client: { admin }, describe }) => {
        if (isMove) {
          const cluster = await describe();
          const planned = plan(cluster, isAll ? cluster.topics.map(({ name }) => name) : topics, options);
          const targets = planned.map(({ topic, partition, after }) => ({
            topic,
            partition,
            replicas: after,
          }));
          if (!dryRun && targets.length > 0) await admin.reassign(targets);
          return planned;
        }
        const all = await admin.listReassignments();
        const underWay = all.filter(({ topic }) => topics.length === 0 || topics.includes(topic));
        if (!cancel) return underWay.map(moveOf);
        const named = underWay.map(({ topic, partition }) => ({ topic, partition }));
        if (!dryRun && named.length > 0) await admin.cancelReassignments(named);
        return underWay.map(moveOf).map((move) => ({ ...move, before: move.after, after: move.before }));
      });
      const output = new Output(terminal, options.json === true);
      if (options.json) for (const move of moves) output.line('', move);
      const rows = moves.map((each) => [each.topic, each.partition, each.before.join(), each.after.join()]);
      output.text(
        rows.length === 0
          ? ['No replicas move.']
          : table([['topic', 'partition', 'before', 'after'], ...rows]),
      );
      output.flush();
    });
}

function moveOf({ topic, partition, replicas, adding, removing }: Reassignment): Move {
  const before = replicas.filter((id) => !adding.includes(id));
  return { topic, partition, before, after: replicas.filter((id) => !removing.includes(id)) };
}

/**
 * Chooses the replicas of each partition among the brokers. Replicas that are there already stay. The others
 * go to the brokers with the fewest replicas. Partitions that lose their preferred leader get one that leads
 * few others.
 */
export function plan(
  cluster: Pick<ClusterDescription, 'brokers' | 'topics'>,
  names: readonly string[],
  { brokers, replicas: wanted }: Pick<ReassignOptions, 'brokers' | 'replicas'>,
): Move[] {
  if (wanted === 0) throw new CommandError('A partition has at least one replica.');
  const places = cluster.brokers.filter(({ id }) => brokers === undefined || brokers.includes(id));
  const missing = brokers?.find((id) => !places.some((place) => place.id === id));
  if (missing !== undefined) throw new CommandError(`No broker ${missing} is running.`);
  const unknown = names.find((name) => !cluster.topics.some((topic) => topic.name === name));
  if (unknown !== undefined) {
    const known = cluster.topics.map(({ name }) => name);
    throw new CommandError(`There is no topic '${unknown}'.${didYouMean(unknown, known)}`);
  }
  const partitions = cluster.topics.flatMap((topic) => topic.partitions);
  const replicaCounts = counted(partitions.flatMap(({ replicas }) => replicas));
  const leaderCounts = counted(partitions.map(({ replicas }) => replicas[0]));
  const replacement = new Replacement(places, replicaCounts);
  const moves: Move[] = [];
  for (const { name: topic, partitions } of cluster.topics.filter((each) => names.includes(each.name))) {
    for (const { partition, replicas: before, isr } of partitions) {
      const staying = before.filter((id) => places.some((place) => place.id === id));
      const count = wanted ?? before.length;
      const chosen =
        staying.length < count ? replacement.extend(staying, count) : replacement.reduce(staying, isr, count);
      const after = chosen[0] === before[0] ? chosen : withLeader(chosen, leaderCounts);
      if (after.join() !== before.join()) moves.push({ topic, partition, before, after });
    }
  }
  return moves;
}

function withLeader(replicas: readonly number[], leaderCounts: Map<number, number>): number[] {
  const leads = (id: number): number => leaderCounts.get(id) ?? 0;
  const leader = replicas.reduce((least, id) => (leads(id) < leads(least) ? id : least));
  leaderCounts.set(leader, leads(leader) + 1);
  return [leader, ...replicas.filter((id) => id !== leader)];
}

function counted(ids: readonly number[]): Map<number, number> {
  const counts = new Map<number, number>();
  for (const id of ids) counts.set(id, (counts.get(id) ?? 0) + 1);
  return counts;
}
