import { type Command, Option } from 'commander';
import type { Isolation, ReadRecord } from '../engine/common/types.ts';
import { OFFSETS_TOPIC } from '../engine/core/coordinator-partition.ts';
import type { Consumer } from '../groups/client/consumer.ts';
import { POSITIONS_HELP, type Position, positionOrOffset, wholeNumber } from './arguments.ts';
import { type CommandContext, CommandError, ExitCode, examples, printError } from './command-line.ts';
import { printResults } from './output.ts';
import { encodeRecord } from './records.ts';
import {
  changeCluster,
  JSON_LINES,
  type RemoteCluster,
  type RemoteOptions,
  remoteCommand,
  withCluster,
} from './remote.ts';
import { StopSignals } from './stop-signals.ts';

/** How often the command checks for Ctrl-C and for the end of the topic. */
const POLL_INTERVAL_MS = 20;
/** How long a read of one partition waits for new records with --follow. */
const FOLLOW_WAIT_MS = 500;
/** A timestamp later than that of any record. */
const MAX_TIMESTAMP = Number.MAX_SAFE_INTEGER;

interface ConsumeOptions extends RemoteOptions {
  /** An offset requires `partition`. */
  readonly from: Position | number;
  readonly partition?: number;
  readonly count?: number;
  readonly follow?: true;
  readonly group?: string;
  readonly isolation: Isolation;
  readonly keySeparator?: string;
}

export function consumeCommand(context: CommandContext): Command {
  return remoteCommand('consume', 'print the records of a topic')
    .addHelpText(
      ...examples(
        'tidemark consume orders --from 2h --count 10',
        'tidemark consume orders --partition 0 --from 0 --count 1',
        'tidemark consume orders --json > orders.jsonl',
      ),
    )
    .argument('<topic>')
    .option(
      '--from <position>',
      `where to start: ${POSITIONS_HELP}; with --partition, also an offset`,
      positionOrOffset,
      'earliest',
    )
    .option('--partition <number>', 'read only this partition', wholeNumber)
    .option('--count <records>', 'exit after this many records (default: all)', wholeNumber)
    .option('--follow', 'wait for new records instead of exiting at the end')
    .option('--group <name>', 'resume from the offsets of this consumer group, and commit them')
    .addOption(
      new Option('--isolation <level>', 'whether to print records of open and aborted transactions')
        .choices(['read_committed', 'read_uncommitted'])
        .default('read_committed'),
    )
    .option('--key-separator <text>', 'print the key and this separator before each value')
    .option(...JSON_LINES)
    .action((topic: string, options: ConsumeOptions) => consume(topic, options, context));
}

async function consume(topic: string, options: ConsumeOptions, context: CommandContext): Promise<void> {
  const { from, follow, count, group, partition } = options;
  if (partition === undefined && typeof from === 'number')
    throw new CommandError('An offset in --from requires a partition, such as --partition 0.');
  if (partition !== undefined && group !== undefined)
    throw new CommandError(
      '--partition cannot be used with --group, because a group assigns partitions itself.',
    );
  const signals = new StopSignals();
  let left = count ?? Number.POSITIVE_INFINITY;
  const printer: Printer = {
    isDone: () => left === 0 || signals.isRequested,
    print: async (records) => {
      const taken = records.slice(0, left);
      left -= taken.length;
      if (options.json) printResults(context, options, taken.map(encodeRecord), []);
      else context.out(taken.map((record) => `${textOf(record, options.keySeparator)}\n`).join(''));
      await context.drained();
      return taken.length;
    },
  };
  const run = async (cluster: RemoteCluster): Promise<void> => {
    await rejectQueue(cluster, topic);
    if (partition === undefined) await printTopic(cluster, topic, options, printer, context);
    else await printPartition(cluster, topic, partition, options, printer);
  };
  // A group commits its offsets, which is a change.
  const finished =
    group === undefined ? withCluster(options, run) : changeCluster(options, run, OFFSETS_TOPIC);
  await finished.finally(() => signals.dispose());
  const isEndless = follow && count === undefined;
  if (signals.isRequested && left > 0 && !isEndless)
    throw new CommandError('Interrupted, so there may be more records.', ExitCode.FAILED);
}

interface Printer {
  /** Whether --count is reached, or Ctrl-C was pressed. */
  isDone(): boolean;
  /** Prints as many of the records as --count allows. Resolves to their number once they are written. */
  print(records: readonly ReadRecord[]): Promise<number>;
}

async function printTopic(
  cluster: RemoteCluster,
  topic: string,
  { from, follow, group, isolation }: ConsumeOptions,
  { isDone, print }: Printer,
  context: CommandContext,
): Promise<void> {
  const ends = follow ? undefined : await endOffsets(topic, cluster, isolation);
  const consumer = cluster.client.consumer({ topics: topic, from: from as Position, isolation, group });
  let state: 'waiting' | 'printing' | 'closing' = 'waiting';
  consumer.on('warning', ({ message }) => {
    printError(context, message);
    // A warning during the close means that the final commit has failed.
    if (state === 'closing' && group !== undefined) context.setExitCode(ExitCode.FAILED);
  });
  // Never close while printing: with a slow reader the close would time out, and leave printed records uncommitted.
  const closeIfDone = (): void => {
    if (state !== 'waiting' || !(isDone() || (ends !== undefined && isAtEnd(consumer, ends)))) return;
    state = 'closing';
    void consumer.close();
  };
  const pollTimer = setInterval(closeIfDone, POLL_INTERVAL_MS);
  try {
    // A batch may be committed as soon as the loop requests the next one, so it is written before that.
    for await (const { partition, records } of consumer.batches()) {
      state = 'printing';
      const next = records.at(await print(records));
      if (next !== undefined && group !== undefined) consumer.seek(topic, partition, next.offset);
      state = 'waiting';
      closeIfDone();
    }
  } finally {
    clearInterval(pollTimer);
    await consumer.close();
  }
}

async function printPartition(
  cluster: RemoteCluster,
  topic: string,
  partition: number,
  { from, follow, isolation }: ConsumeOptions,
  { isDone, print }: Printer,
): Promise<void> {
  const end = follow ? undefined : (await endOffsets(topic, cluster, isolation)).get(partition);
  const waitMs = follow ? FOLLOW_WAIT_MS : 0;
  for (let position = startPosition(from); !isDone(); ) {
    const read = await cluster.client.read(topic, { partition, ...position, isolation, waitMs });
    await print(read.records);
    if (end !== undefined && read.nextOffset >= end) return;
    position = { offset: read.nextOffset };
  }
}

/** Consumers skip the entries of a queue, so it would look empty. */
async function rejectQueue({ client }: RemoteCluster, topic: string): Promise<void> {
  // Errors are ignored: the user may lack the permission to describe, and with --follow the topic need not exist yet.
  const config = await client.admin.describeTopicConfig(topic).catch(() => undefined);
  if (config?.['cleanup.policy'].value === 'queue')
    throw new CommandError(
      `The topic '${topic}' is a queue. \`tidemark queues jobs ${topic}\` lists its jobs.`,
    );
}

function startPosition(from: Position | number): { offset: number } | { timestamp: number } {
  if (typeof from === 'number') return { offset: from };
  if (from === 'earliest') return { timestamp: 0 };
  return { timestamp: from === 'latest' ? MAX_TIMESTAMP : from.getTime() };
}

function textOf({ key, value }: ReadRecord, keySeparator: string | undefined): string {
  const text = value?.toString() ?? '';
  return keySeparator === undefined ? text : `${key?.toString() ?? ''}${keySeparator}${text}`;
}

/** Returns the current end offset of each partition at this isolation level. */
async function endOffsets(
  topic: string,
  { client, describe }: RemoteCluster,
  isolation: Isolation,
): Promise<Map<number, number>> {
  const [{ partitions }] = (await describe([topic])).topics;
  const ends = partitions.map(async ({ partition }): Promise<[number, number]> => {
    const read = await client.read(topic, { partition, timestamp: MAX_TIMESTAMP, isolation });
    return [partition, read.nextOffset];
  });
  return new Map(await Promise.all(ends));
}

/** Checks only the consumer's own partitions: other members of the group may have the rest. */
function isAtEnd({ lag }: Consumer, ends: ReadonlyMap<number, number>): boolean {
  return lag.length > 0 && lag.every(({ partition, offset }) => offset >= (ends.get(partition) ?? 0));
}
