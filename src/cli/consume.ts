import { type Command, Option } from 'commander';
import { deletedTopic } from '../engine/client/common-errors.ts';
import { ReadOperation } from '../engine/client/read-operation.ts';
import type { Isolation, ReadRecord } from '../engine/common/types.ts';
import { OFFSETS_TOPIC } from '../engine/core/coordinator-partition.ts';
import { GroupAdmin } from '../groups/client/group-admin.ts';
import { positionOf } from '../groups/client/partition-fetcher.ts';
import type { StartPosition } from '../groups/client/types.ts';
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
  withTopic,
} from './remote.ts';
import { StopSignals } from './stop-signals.ts';

/** How often followTopic() checks for Ctrl-C. */
const POLL_INTERVAL_MS = 20;
/** How long a read of one partition waits for new records with --follow. */
const FOLLOW_WAIT_MS = 500;
const READ_BYTES = 1 << 20;
const NEWLINE = Buffer.from('\n');

interface ConsumeOptions extends RemoteOptions {
  /** Where to start reading. A number is an offset, and is only allowed together with `partition`. */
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
      else context.out(Buffer.concat(taken.flatMap((record) => lineOf(record, options.keySeparator))));
      await context.drained();
      return taken.length;
    },
  };
  const run = async (cluster: RemoteCluster): Promise<void> => {
    await rejectQueue(cluster, topic);
    const print = follow && partition === undefined ? followTopic : printPartitions;
    await print(cluster, topic, options, printer, context);
  };
  // With --group, the command changes the cluster, because it commits offsets.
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
  /** Prints as many records as --count still allows. Once they are written, resolves to how many were printed. */
  print(records: readonly ReadRecord[]): Promise<number>;
}

async function followTopic(
  cluster: RemoteCluster,
  topic: string,
  { from, group, isolation }: ConsumeOptions,
  { isDone, print }: Printer,
  context: CommandContext,
): Promise<void> {
  const consumer = cluster.client.consumer({ topics: topic, from: from as Position, isolation, group });
  let state: 'waiting' | 'printing' | 'closing' = 'waiting';
  let isDenied = false;
  consumer.on('warning', ({ code, message }) => {
    printError(context, message);
    // A consumer that may not look up its topic only warns, and would wait for the permission forever.
    isDenied ||= code.endsWith('AUTHORIZATION_FAILED');
    // A warning while the consumer closes means that its final commit failed. The exception is OFFSET_OUT_OF_RANGE,
    // which only reports skipped records.
    if (isDenied || (state === 'closing' && group !== undefined && code !== 'OFFSET_OUT_OF_RANGE'))
      context.setExitCode(ExitCode.FAILED);
  });
  // Never close the consumer while a batch is being printed. If stdout is read slowly, the close would time out, and
  // the offsets of the printed records would not be committed.
  const closeIfDone = (): void => {
    if (state !== 'waiting' || !(isDone() || isDenied)) return;
    state = 'closing';
    void consumer.close();
  };
  const pollTimer = setInterval(closeIfDone, POLL_INTERVAL_MS);
  try {
    // The consumer may commit a batch as soon as the loop asks for the next batch. So each iteration waits until its
    // records are written to stdout.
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

/**
 * Prints the records of one partition after the other. With --group, this uses the group's offsets but does not join
 * the group, because a member might be assigned only some of the partitions.
 */
async function printPartitions(
  cluster: RemoteCluster,
  topic: string,
  { from, follow, group, isolation, partition: only }: ConsumeOptions,
  { isDone, print }: Printer,
  context: CommandContext,
): Promise<void> {
  const { session, admin } = cluster.client;
  const { topicId, partitions } = await withTopic(cluster, topic, session.topic(topic));
  const read = async (partition: number, start: StartPosition, maxBytes: number) => {
    const { result } = new ReadOperation(session, {
      ...{ topic, partition, ...positionOf(start), maxBytes, isolation, broker: undefined, rack: undefined },
      ...{ waitMs: follow ? FOLLOW_WAIT_MS : 0, timeoutMs: session.deliveryTimeoutMs },
    });
    await result;
    if (session.isReplaced(topic, topicId)) throw deletedTopic(topic);
    return result;
  };
  // Read the group's offsets by shifting them by 0. This has two useful side effects: it fails if the group has
  // members, and it moves an offset that is outside the log to the nearest valid offset.
  const committed =
    group === undefined ? [] : await admin.resetOffsets(group, { topics: topic, to: { shiftBy: 0 } });
  for (const { partition, previous, offset } of committed)
    if (previous !== offset)
      printError(
        context,
        `Partition ${partition} no longer has offset ${previous}, so it is read from ${offset}.`,
      );
  const numbers = only === undefined ? partitions.map(({ partition }) => partition) : [only];
  const ends = await Promise.all(numbers.map((partition) => read(partition, 'latest', 0)));
  for (const [n, partition] of numbers.entries()) {
    const resumed = committed.find((each) => each.partition === partition);
    let start = startOf(resumed?.offset ?? from);
    while (!isDone()) {
      const { records, nextOffset } = await read(partition, start, READ_BYTES);
      const offset = records.at(await print(records))?.offset ?? nextOffset;
      if (group !== undefined && offset !== resumed?.offset) {
        // The topic may have been deleted and recreated while the records were printed. The commit includes the old
        // topic's id, so that the offset does not apply to the new topic.
        await new GroupAdmin(session).commit(group, [{ topic, partition, offset, topicId }]);
        if ((await session.metadata.find(topic))?.topicId !== topicId) throw deletedTopic(topic);
      }
      if (!follow && offset >= ends[n].nextOffset) break;
      start = { offset };
    }
  }
}

/** Throws if the topic is a queue. Consumers skip the entries of a queue, so the topic would look empty. */
async function rejectQueue({ client }: RemoteCluster, topic: string): Promise<void> {
  // Ignore errors here. The user may not be allowed to read the topic's properties, and with --follow the topic does
  // not have to exist yet.
  const config = await client.admin.describeTopicConfig(topic).catch(() => undefined);
  if (config?.['cleanup.policy'].value === 'queue')
    throw new CommandError(
      `The topic '${topic}' is a queue. \`tidemark queues jobs ${topic}\` lists its jobs.`,
    );
}

function startOf(from: Position | number): StartPosition {
  if (typeof from === 'number') return { offset: from };
  // Clamp dates before 1970 to 0, because negative timestamps have special meanings in a request, such as "latest".
  return typeof from === 'string' ? from : { timestamp: Math.max(0, from.getTime()) };
}

function lineOf({ key, value }: ReadRecord, keySeparator: string | undefined): Buffer[] {
  const prefix = keySeparator === undefined ? [] : [key, Buffer.from(keySeparator)];
  return [...prefix, value, NEWLINE].filter((part) => part !== null);
}
