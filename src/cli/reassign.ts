import type { Command } from 'commander';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import type { Reassignment } from '../engine/common/status-types.ts';
import type { TopicPartition } from '../engine/common/types.ts';
import { Replacement } from '../engine/core/metadata/replacement.ts';
import { minIsrOf } from '../engine/core/replication/min-isr.ts';
import type { ClusterDescription } from '../kafka/client/cluster-description.ts';
import { wholeNumber, wholeNumbers } from './arguments.ts';
import { CommandError, examples, type Terminal } from './command-line.ts';
import { printResults, table } from './output.ts';
import {
  type ChangeOptions,
  changeCluster,
  DRY_RUN,
  JSON_LINES,
  type RemoteCluster,
  remoteCommand,
  withCluster,
} from './remote.ts';

interface ReassignOptions extends ChangeOptions {
  readonly all?: true;
  readonly brokers?: readonly number[];
  readonly replicas?: number;
  readonly cancel?: true;
}

interface Move extends TopicPartition {
  readonly before: readonly number[];
  readonly after: readonly number[];
}

export function reassignCommand(terminal: Terminal): Command {
  return remoteCommand('reassign', 'start moving replicas to other brokers, or list ongoing reassignments')
    .addHelpText(...examples('tidemark reassign orders --brokers 1,2 --replicas 2 --dry-run'))
    .argument('[topic...]')
    .option('--all', 'all topics, including internal ones')
    .option('--brokers <ids>', 'comma-separated ids of the target brokers', wholeNumbers)
    .option('--replicas <number>', 'the new replication factor', wholeNumber)
    .option('--cancel', 'cancel ongoing reassignments and keep the original replicas')
    .option(...DRY_RUN)
    .option(...JSON_LINES)
    .action(async (topics: string[], options: ReassignOptions) => {
      const { all: isAll = false, brokers, replicas, cancel, dryRun } = options;
      const isMove = (brokers ?? replicas) !== undefined;
      if (isAll && topics.length > 0) throw new CommandError('Specify either topics or --all.');
      if (isMove && cancel) throw new CommandError('--cancel cannot be used with --brokers or --replicas.');
      if (isMove && !isAll && topics.length === 0)
        throw new CommandError('--brokers and --replicas require topic names or --all.');
      const moves = await (isMove || cancel ? changeCluster : withCluster)(options, async (remote) => {
        const { admin } = remote.client;
        if (isMove) {
          const cluster = await remote.describe();
          const planned = plan(cluster, isAll ? cluster.topics.map(({ name }) => name) : topics, options);
          const targets = planned.map(({ topic, partition, after }) => ({
            topic,
            partition,
            replicas: after,
          }));
          await warnBelowMinIsr(remote, planned, terminal);
          if (!dryRun && targets.length > 0) await admin.reassign(targets);
          return planned;
        }
        // describe() rejects an unknown topic. Otherwise a mistyped name would look like a topic without moves.
        await remote.describe(topics);
        const all = await admin.listReassignments();
        const ongoing = all.filter(({ topic }) => topics.length === 0 || topics.includes(topic));
        if (!cancel) return ongoing.map(moveOf);
        const named = ongoing.map(({ topic, partition }) => ({ topic, partition }));
        if (!dryRun && named.length > 0) await admin.cancelReassignments(named);
        return ongoing.map(moveOf).map((move) => ({ ...move, before: move.after, after: move.before }));
      });
      const rows = moves.map((each) => [each.topic, each.partition, each.before.join(), each.after.join()]);
      const text = table([['topic', 'partition', 'before', 'after'], ...rows], 'No replicas move.');
      printResults(terminal, options, moves, text);
    });
}

async function warnBelowMinIsr(
  remote: RemoteCluster,
  moves: readonly Move[],
  terminal: Terminal,
): Promise<void> {
  const reduced = moves.filter(({ before, after }) => after.length < before.length);
  for (const [topic, count] of new Map(reduced.map(({ topic, after }) => [topic, after.length]))) {
    const minIsr = minIsrOf(await remote.minIsrOf(topic), count);
    if (count < minIsr)
      terminal.err(
        `Warning: '${topic}' gets fewer replicas than its min.insync.replicas of ${minIsr}, so writes with acks 'all' fail until you run \`tidemark topics alter ${topic} --config min.insync.replicas=${count}\`.\n`,
      );
  }
}

function moveOf({ topic, partition, replicas, adding, removing }: Reassignment): Move {
  const before = replicas.filter((id) => !adding.includes(id));
  return { topic, partition, before, after: replicas.filter((id) => !removing.includes(id)) };
}

/**
 * Plans the moves that put the named topics on the given brokers. Replicas that are already on one of those brokers
 * stay, unless the replication factor is reduced. New replicas are spread over the racks, and go to the brokers with
 * the fewest replicas. If a partition loses its preferred leader, that role goes to the replica whose broker is the
 * preferred leader of the fewest partitions.
 */
export function plan(
  cluster: Pick<ClusterDescription, 'brokers' | 'topics'>,
  names: readonly string[],
  { brokers, replicas: replicationFactor }: Pick<ReassignOptions, 'brokers' | 'replicas'>,
): Move[] {
  if (replicationFactor === 0) throw new CommandError('--replicas must be at least 1.');
  const candidates = cluster.brokers.filter(({ id }) => brokers === undefined || brokers.includes(id));
  const missing = brokers?.find((id) => !candidates.some((broker) => broker.id === id));
  if (missing !== undefined) throw new CommandError(`No broker ${missing} is running.`);
  const unknown = names.find((name) => !cluster.topics.some((topic) => topic.name === name));
  if (unknown !== undefined) {
    const known = cluster.topics.map(({ name }) => name);
    throw new CommandError(`There is no topic '${unknown}'.${didYouMean(unknown, known)}`);
  }
  const partitions = cluster.topics.flatMap((topic) => topic.partitions);
  const replicaCounts = countByBroker(partitions.flatMap(({ replicas }) => replicas));
  const leaderCounts = countByBroker(partitions.map(({ replicas }) => replicas[0]));
  const replacement = new Replacement(candidates, replicaCounts);
  const moves: Move[] = [];
  for (const { name: topic, partitions } of cluster.topics.filter((each) => names.includes(each.name))) {
    for (const { partition, replicas: before, isr } of partitions) {
      const kept = before.filter((id) => candidates.some((broker) => broker.id === id));
      const count = replicationFactor ?? before.length;
      const chosen =
        kept.length < count ? replacement.extend(kept, count) : replacement.reduce(kept, isr, count);
      const after = chosen[0] === before[0] ? chosen : withLeader(chosen, leaderCounts);
      if (after.join() !== before.join()) moves.push({ topic, partition, before, after });
    }
  }
  return moves;
}

function withLeader(replicas: readonly number[], leaderCounts: Map<number, number>): number[] {
  const leads = (id: number): number => leaderCounts.get(id) ?? 0;
  const leader = replicas.reduce((best, id) => (leads(id) < leads(best) ? id : best));
  leaderCounts.set(leader, leads(leader) + 1);
  return [leader, ...replicas.filter((id) => id !== leader)];
}

function countByBroker(ids: readonly number[]): Map<number, number> {
  const counts = new Map<number, number>();
  for (const id of ids) counts.set(id, (counts.get(id) ?? 0) + 1);
  return counts;
}
