import { type Command, Option } from 'commander';
import type { Isolation, ReadRecord } from '../engine/common/types.ts';
import type { Consumer } from '../groups/client/consumer.ts';
import { POSITIONS_HELP, type Position, positionOrOffset, wholeNumber } from './arguments.ts';
import { CommandError, examples, type Terminal } from './command-line.ts';
import { Output } from './output.ts';
import { encodeRecord } from './records.ts';
import { JSON_LINES, type RemoteCluster, type RemoteOptions, remoteCommand, withCluster } from './remote.ts';
import { StopSignals } from './stop-signals.ts';

/** How often the command flushes its output and checks for the end of the topic. */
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

export function consumeCommand(terminal: Terminal): Command {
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
    .action((topic: string, options: ConsumeOptions) => consume(topic, options, terminal));
}

async function consume(topic: string, options: ConsumeOptions, terminal: Terminal): Promise<void> {
  const { from, follow, group, isolation, partition } = options;
  if (partition !== undefined) return consumePartition(topic, partition, options, terminal);
  if (typeof from === 'number')
    throw new CommandError('An offset in --from requires a partition, such as --partition 0.');
  const signals = new StopSignals();
  const output = new Output(terminal, options.json === true);
  await withCluster(options, async (cluster) => {
    await refuseQueue(cluster, topic);
    const ends = follow ? undefined : await endOffsets(topic, cluster, isolation);
    const consumer = cluster.client.consumer({
      topics: topic,
      from,
      isolation,
      ...(group !== undefined && { group }),
    });
    consumer.on('warning', ({ message }) => terminal.err(`tidemark: ${message}\n`));
    void signals.requested.then(() => consumer.close());
    let failure: unknown;
    const pollTimer = setInterval(() => {
      try {
        output.flush();
      } catch (error) {
        failure ??= error;
      }
      if (failure !== undefined || (ends !== undefined && isAtEnd(consumer, ends))) void consumer.close();
    }, POLL_INTERVAL_MS);
    try {
      await print(consumer, () => void consumer.close(), output, options);
    } finally {
      clearInterval(pollTimer);
      await consumer.close();
    }
    if (failure !== undefined) throw failure;
    output.flush();
  });
  signals.dispose();
}

async function consumePartition(
  topic: string,
  partition: number,
  options: ConsumeOptions,
  terminal: Terminal,
): Promise<void> {
  const { from, follow, group, isolation } = options;
  if (group !== undefined)
    throw new CommandError(
      '--partition cannot be used with --group, because a group assigns partitions itself.',
    );
  const signals = new StopSignals();
  const output = new Output(terminal, options.json === true);
  await withCluster(options, async (cluster) => {
    await refuseQueue(cluster, topic);
    const end = follow ? undefined : (await endOffsets(topic, cluster, isolation)).get(partition);
    let isDone = false;
    async function* records(): AsyncGenerator<ReadRecord> {
      let position = startPosition(from);
      while (!isDone && !signals.isRequested) {
        const waitMs = follow ? FOLLOW_WAIT_MS : 0;
        const read = await cluster.client.read(topic, { partition, ...position, isolation, waitMs });
        yield* read.records;
        output.flush();
        if (end !== undefined && read.nextOffset >= end) return;
        position = { offset: read.nextOffset };
      }
    }
    const onLimit = (): void => {
      isDone = true;
    };
    await print(records(), onLimit, output, options);
    output.flush();
  });
  signals.dispose();
}

/** Consumers skip the entries of a queue, so it would look empty. */
async function refuseQueue({ client }: RemoteCluster, topic: string): Promise<void> {
  // Reading needs neither the permission to describe properties, nor with --follow an existing topic.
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

/** Prints the records, and calls `onLimit` when --count is reached. */
async function print(
  records: AsyncIterable<ReadRecord>,
  onLimit: () => void,
  output: Output,
  { count, keySeparator, json }: ConsumeOptions,
): Promise<void> {
  let printed = 0;
  if (count === 0) return;
  for await (const record of records) {
    // This record stays unprocessed, so that the group continues with it.
    if (printed === count) break;
    if (json) output.line('', encodeRecord(record));
    else output.line(textOf(record, keySeparator), {});
    // The loop must continue, because only the next iteration marks this record as processed.
    if (++printed === count) onLimit();
    const drained = output.drained();
    if (drained !== undefined) await drained;
  }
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
