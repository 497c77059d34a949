import type { Command } from 'commander';
import { MAX_WAITING_RECORDS } from '../engine/common/limits.ts';
import type { RecordInput } from '../engine/common/types.ts';
import type { Producer } from '../transactions/client/producer.ts';
import { CommandError, examples, type Terminal } from './command-line.ts';
import { decodeRecord, linesOf } from './records.ts';
import { changeCluster, type RemoteOptions, remoteCommand } from './remote.ts';

/** Each batch holds the lines of one input chunk of up to 64 KiB. */
const MAX_BATCHES_IN_FLIGHT = 16;

interface ProduceOptions extends RemoteOptions {
  readonly keySeparator?: string;
  readonly keepPartitions?: boolean;
}

export function produceCommand(terminal: Terminal): Command {
  return remoteCommand('produce', 'write each line of stdin as a record')
    .addHelpText(
      ...examples(
        "echo 'two teapots' | tidemark produce orders",
        'tidemark produce orders --key-separator : < orders.txt',
      ),
    )
    .argument('<topic>')
    .option('--key-separator <text>', 'the separator between key and value in each line (default: no keys)')
    .option('--json', 'read each line as a JSON record, as printed by consume --json')
    .option('--keep-partitions', 'with --json: write each record to its partition (default: by key)')
    .action((topic: string, options: ProduceOptions) =>
      changeCluster(options, async ({ client }) => {
        const producer = client.producer();
        if (terminal.keys !== undefined) terminal.err('Each line becomes a record. Ctrl-D ends the input.\n');
        const count = await writeLines(process.stdin, topic, producer, lineParser(options));
        if (terminal.showsProgress) terminal.err(`${count} written to '${topic}'.\n`);
      }),
    );
}

/** Resolves to the number of records. */
async function writeLines(
  input: AsyncIterable<Buffer>,
  topic: string,
  producer: Pick<Producer, 'sendBatch'>,
  parse: (line: Buffer, number: number) => RecordInput,
): Promise<number> {
  let count = 0;
  let recordsInFlight = 0;
  const inFlight: { readonly sent: Promise<unknown>; readonly records: number }[] = [];
  for await (const lines of linesOf(input)) {
    const records = lines.map((line) => parse(line, ++count));
    // Records are limited too, because a chunk of short lines has thousands.
    while (
      inFlight.length === MAX_BATCHES_IN_FLIGHT ||
      (inFlight.length > 0 && recordsInFlight + records.length > MAX_WAITING_RECORDS)
    ) {
      const oldest = inFlight.shift();
      await oldest?.sent;
      recordsInFlight -= oldest?.records ?? 0;
    }
    const sent = producer.sendBatch(topic, records);
    // Avoids an unhandled rejection. The promise is awaited later.
    sent.catch(() => undefined);
    inFlight.push({ sent, records: records.length });
    recordsInFlight += records.length;
  }
  await Promise.all(inFlight.map(({ sent }) => sent));
  return count;
}

function lineParser(options: ProduceOptions): (line: Buffer, number: number) => RecordInput {
  const { json, keySeparator, keepPartitions } = options;
  if (json) {
    return (line, number) => {
      try {
        return decodeRecord(line.toString(), keepPartitions);
      } catch (error) {
        throw new CommandError(`Line ${number} is not a valid JSON record: ${(error as Error).message}.`);
      }
    };
  }
  if (keySeparator === undefined) return (line) => ({ value: line });
  return (line, number) => {
    const at = line.indexOf(keySeparator);
    if (at === -1) throw new CommandError(`Line ${number} has no key, because it lacks '${keySeparator}'.`);
    return { key: line.subarray(0, at), value: line.subarray(at + Buffer.byteLength(keySeparator)) };
  };
}
