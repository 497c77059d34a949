import { setTimeout as pause } from 'node:timers/promises';
import type { Command } from 'commander';
import type { BrokerLoad, PlannedMove, Rebalance } from '../engine/common/status-types.ts';
import { wholeNumber, wholeNumbers } from './arguments.ts';
import { CommandError, ExitCode, type Terminal } from './command-line.ts';
import { printResults, table } from './output.ts';
import { mebibytes, POLL_INTERVAL_MS, ProgressLine } from './progress.ts';
import {
  type ChangeOptions,
  changeCluster,
  DRY_RUN,
  JSON_LINES,
  type RemoteCluster,
  remoteCommand,
} from './remote.ts';

/**
 * How many times to check that the replicas are where the plan put them, before the moves count as cancelled. One check
 * is not enough, because brokers learn of a completed move with a delay.
 */
const MAX_DESCRIPTIONS = 20;

interface RebalanceOptions extends ChangeOptions {
  readonly brokers?: readonly number[];
  readonly throttle?: number;
}

export function rebalanceCommand(terminal: Terminal): Command {
  return remoteCommand(
    'rebalance',
    'spread leaders, bytes and traffic evenly over the brokers, and wait for the moves',
  )
    .option(
      '--brokers <ids>',
      'comma-separated ids of the target brokers; the others are drained (default: all)',
      wholeNumbers,
    )
    .option('--throttle <bytes>', 'maximum bytes per second that each broker copies', wholeNumber)
    .option(...DRY_RUN)
    .option(...JSON_LINES)
    .addHelpText(
      'after',
      '\nCtrl-C only stops waiting. `tidemark reassign --cancel` cancels the reassignments.',
    )
    .action(async (options: RebalanceOptions) => {
      const { brokers, throttle, dryRun = false } = options;
      await changeCluster(options, async (cluster) => {
        const plan = await cluster.client.admin.rebalance({
          dryRun,
          brokers,
          throttleBytesPerSecond: throttle,
        });
        printResults(terminal, options, [plan], planText(plan));
        if (!dryRun) await waitForMoves(cluster, plan.moves, new ProgressLine(terminal));
      });
    });
}

function planText({ moves, bytes, before, after }: Rebalance): string[] {
  const change = (of: (load: BrokerLoad) => string | number, n: number): string => {
    const [one, other] = [of(before[n]), of(after[n])];
    return one === other ? `${one}` : `${one} -> ${other}`;
  };
  const rows = before.map(({ broker }, n) => [
    broker,
    change(({ leaders }) => leaders, n),
    change(({ replicas }) => replicas, n),
    change((load) => mebibytes(load.bytes), n),
    change((load) => `${mebibytes(load.bytesPerSecond)}/s`, n),
  ]);
  const summary =
    moves.length === 0
      ? 'No partition moves: the brokers are balanced as far as racks and whole partitions allow.'
      : `${moves.length} partitions change, and ${mebibytes(bytes)} are copied.`;
  return [...table([['broker', 'leads', 'replicas', 'stores', 'traffic'], ...rows]), summary];
}

/** Shows progress until all reassignments have ended. Throws if some were cancelled. */
export async function waitForMoves(
  { client, describe, describeStorage }: RemoteCluster,
  moves: readonly PlannedMove[],
  progress: ProgressLine,
): Promise<void> {
  const total = moves.reduce((sum, { bytes }) => sum + bytes, 0);
  await progress.pollUntil(async () => {
    const remaining = (await client.admin.listReassignments()).length;
    if (remaining > 0 && progress.isDue) {
      const copied = Math.min(total, copiedBytes(moves, (await describeStorage()).sizes));
      progress.show(
        `${moves.length - remaining} of ${moves.length} partitions have moved, ${mebibytes(copied)} of ${mebibytes(total)} are copied`,
      );
    }
    return remaining === 0;
  }, 'The replicas go on moving. `tidemark reassign` lists the moves, and with --cancel cancels them.');
  for (let descriptions = 1; ; descriptions++) {
    const { topics } = await describe();
    const unmoved = moves.filter(({ topic, partition, after }) => {
      const now = topics.find(({ name }) => name === topic)?.partitions[partition]?.replicas;
      return now !== undefined && now.join() !== after.join();
    });
    if (unmoved.length === 0) return;
    if (descriptions === MAX_DESCRIPTIONS)
      throw new CommandError(
        `${unmoved.length} partitions have not moved, because their reassignments were cancelled. Run the command again.`,
        ExitCode.FAILED,
      );
    await pause(POLL_INTERVAL_MS);
  }
}

function copiedBytes(moves: readonly PlannedMove[], sizes: ReadonlyMap<string, number>): number {
  let copied = 0;
  for (const { topic, partition, before, after } of moves)
    for (const broker of after)
      if (!before.includes(broker)) copied += sizes.get(`${broker} ${topic} ${partition}`) ?? 0;
  return copied;
}
