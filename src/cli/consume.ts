import { Command, Option } from 'commander';
import type { Isolation, ReadRecord } from '../engine/common/types.ts';
import type { Consumer } from '../groups/client/consumer.ts';
import { POSITIONS, type Position, positionOrOffset, wholeNumber } from './arguments.ts';
import { CommandError, examples, type Terminal } from './command-line.ts';
import { Output } from './output.ts';
import { encodeRecord } from './records.ts';
import { BOOTSTRAP, JSON_LINES, type RemoteCluster, type RemoteOptions, withCluster } from './remote.ts';
import { StopSignals } from './stop-signals.ts';

/** How often the command prints arrived records, and checks for the end of the topic. */
const LOOK_MS = 20;
/** How long a read of one partition waits for new records. */
const FOLLOW_MS = 500;
/** An offset behind all records. */
const AFTER_ALL = Number.MAX_SAFE_INTEGER;

interface ConsumeOptions extends RemoteOptions {
  /** An offset is allowed only with a partition. */
  readonly from: Position | number;
  readonly partition?: number;
  readonly count?: number;
  readonly follow?: true;
  readonly group?: string;
  readonly isolation: Isolation;
  readonly keySeparator?: string;
}

export function consumeCommand(terminal: Terminal): Command {
  return new Command('consume')
    .description('print the records of a topic')
    .addHelpText(
      ...examples(
        'tidemark consume orders --from 2h --count 10',
        'tidemark consume orders --partition 0 --from 0 --count 1',
        'tidemark consume orders --json > orders.jsonl',
      ),
    )
    .argument('<topic>')
    .addOption(BOOTSTRAP)
    .option(
      '--from <position>',
      `where to begin: ${POSITIONS}; or with --partition an offset`,
      positionOrOffset,
      'earliest',
    )
    .option('--partition <number>', 'only the records of this partition', wholeNumber)
    .option('--count <records>', 'end after this many records (default: all)', wholeNumber)
    .option('--follow', 'wait for new records instead of ending with the last one')
    .option('--group <name>', 'read on where this consumer group is, and commit how far it comes')
    .addOption(
      new Option('--isolation <level>', 'which records of transactions to print: only committed ones, or all')
        .choices(['read_committed', 'read_uncommitted'])
        .default('read_committed'),
    )
    .option('--key-separator <text>', 'print the key, this text, and the value (default: only the value)')
    .option(...JSON_LINES)
    .action((topic: string, options: ConsumeOptions) => consume(topic, options, terminal));
}

async function consume(topic: string, options: ConsumeOptions, terminal: Terminal): Promise<void> {
  const { from, follow, group, isolation, partition } = options;
  if (partition !== undefined) return consumePartition(topic, partition, options, terminal);
  if (typeof from === 'number')
    throw new CommandError('Each partition has offsets of its own: say which one, such as --partition 0.');
  const signals = new StopSignals();
  const output = new Output(terminal, options.json === true);
  await withCluster(options, async (cluster) => {
    const ends = follow ? undefined : await endsOf(topic, cluster, isolation);
    const consumer = cluster.client.consumer({
      topics: topic,
      from,
      isolation,
      ...(group !== undefined && { group }),
    });
    consumer.on('warning', ({ message }) => terminal.err(`tidemark: ${message}\n`));
    void signals.requested.then(() => consumer.close());
    let failure: unknown;
    const looking = setInterval(() => {
      try {
        output.flush();
      } catch (error) {
        failure ??= error;
      }
      if (failure !== undefined || (ends !== undefined && isAtEnd(consumer, ends))) void consumer.close();
    }, LOOK_MS);
    try {
      await print(consumer, () => void consumer.close(), output, options);
    } finally {
      clearInterval(looking);
      await consumer.close();
    }
    if (failure !== undefined) throw failure;
    output.flush();
  });
  signals.ignore();
}

async function consumePartition(
  topic: string,
  partition: number,
  options: ConsumeOptions,
  terminal: Terminal,
): Promise<void> {
  const { from, follow, group, isolation } = options;
  if (group !== undefined)
    throw new CommandError('A group divides the partitions itself: leave out --partition or --group.');
  const signals = new StopSignals();
  const output = new Output(terminal, options.json === true);
  await withCluster(options, async (cluster) => {
    const end = follow ? undefined : (await endsOf(topic, cluster, isolation)).get(partition);
    let isOver = false;
    async function* records(): AsyncGenerator<ReadRecord> {
      let place = placeOf(from);
      while (!isOver && !signals.isRequested) {
        const waitMs = follow ? FOLLOW_MS : 0;
        const read = await cluster.client.read(topic, { partition, ...place, isolation, waitMs });
        yield* read.records;
        output.flush();
        if (end !== undefined && read.nextOffset >= end) return;
        place = { offset: read.nextOffset };
      }
    }
    const enough = (): void => {
      isOver = true;
    };
    await print(records(), enough, output, options);
    output.flush();
  });
  signals.ignore();
}

function placeOf(from: Position | number): { offset: number } | { timestamp: number } {
  if (typeof from === 'number') return { offset: from };
  if (from === 'earliest') return { timestamp: 0 };
  return { timestamp: from === 'latest' ? AFTER_ALL : from.getTime() };
}

/** Prints records until there are enough, or there are no more. */
async function print(
  records: AsyncIterable<ReadRecord>,
  enough: () => void,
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
    // The loop has to go on, because only that marks the last record as done.
    if (++printed === count) enough();
  }
}

function textOf({ key, value }: ReadRecord, keySeparator: string | undefined): string {
  const text = value?.toString() ?? '';
  return keySeparator === undefined ? text : `${key?.toString() ?? ''}${keySeparator}${text}`;
}

/** Maps a partition to the offset after the last record that can be printed now. */
async function endsOf(
  topic: string,
  { client, describe }: RemoteCluster,
  isolation: Isolation,
): Promise<Map<number, number>> {
  const [{ partitions }] = (await describe([topic])).topics;
  const ends = partitions.map(async ({ partition }): Promise<[number, number]> => {
    const read = await client.read(topic, { partition, timestamp: AFTER_ALL, isolation });
    return [partition, read.nextOffset];
  });
  return new Map(await Promise.all(ends));
}

/** Whether the consumer has reached these ends. Members of the same group may read the other partitions. */
function isAtEnd({ lag }: Consumer, ends: ReadonlyMap<number, number>): boolean {
  return lag.length > 0 && lag.every(({ partition, offset }) => offset >= (ends.get(partition) ?? 0));
}
