import { Command } from 'commander';
import { MAX_WAITING_RECORDS } from '../engine/common/limits.ts';
import type { RecordInput } from '../engine/common/types.ts';
import type { Producer } from '../transactions/client/producer.ts';
import { CommandError, examples, type Terminal } from './command-line.ts';
import { decodeRecord } from './records.ts';
import { BOOTSTRAP, type RemoteOptions, withCluster } from './remote.ts';

const NEWLINE = 10;
const RETURN = 13;
/** How many reads of the input, each of up to 64 KiB, may be on their way to the brokers. */
const SENDING_MAX = 16;

interface ProduceOptions extends RemoteOptions {
  readonly keySeparator?: string;
}

export function produceCommand(terminal: Terminal): Command {
  return new Command('produce')
    .description('write each line of the input as a record')
    .addHelpText(
      ...examples(
        "echo 'two teapots' | tidemark produce orders",
        'tidemark produce orders --key-separator : < orders.txt',
      ),
    )
    .argument('<topic>')
    .addOption(BOOTSTRAP)
    .option('--key-separator <text>', 'what separates the key from the value in each line (default: no keys)')
    .option('--json', 'each line is a record in JSON, as consume --json prints it')
    .action((topic: string, options: ProduceOptions) =>
      withCluster(options, async ({ client }) => {
        const producer = client.producer();
        if (terminal.keys !== undefined) terminal.err('Each line becomes a record. Ctrl-D ends the input.\n');
        const count = await writeLines(process.stdin, topic, producer, recordReader(options));
        if (terminal.showsProgress) terminal.err(`${count} written to '${topic}'.\n`);
      }),
    );
}

/** Resolves to the number of records. */
async function writeLines(
  input: AsyncIterable<Buffer>,
  topic: string,
  producer: Pick<Producer, 'sendBatch'>,
  read: (line: Buffer, number: number) => RecordInput,
): Promise<number> {
  let count = 0;
  let sendingRecords = 0;
  const sending: { readonly sent: Promise<unknown>; readonly records: number }[] = [];
  for await (const lines of linesOf(input)) {
    const records = lines.map((line) => read(line, ++count));
    // A read has thousands of records if the lines are short.
    while (
      sending.length === SENDING_MAX ||
      (sending.length > 0 && sendingRecords + records.length > MAX_WAITING_RECORDS)
    ) {
      const oldest = sending.shift();
      await oldest?.sent;
      sendingRecords -= oldest?.records ?? 0;
    }
    const sent = producer.sendBatch(topic, records);
    // The error is not lost: it is awaited later.
    sent.catch(() => undefined);
    sending.push({ sent, records: records.length });
    sendingRecords += records.length;
  }
  await Promise.all(sending.map(({ sent }) => sent));
  return count;
}

/** Yields the lines that have arrived, without their line ends. */
async function* linesOf(input: AsyncIterable<Buffer>): AsyncGenerator<Buffer[], void, undefined> {
  let rest: Buffer[] = [];
  for await (const chunk of input) {
    const lines: Buffer[] = [];
    let from = 0;
    for (let end = chunk.indexOf(NEWLINE); end !== -1; end = chunk.indexOf(NEWLINE, from)) {
      lines.push(withoutReturn(Buffer.concat([...rest, chunk.subarray(from, end)])));
      rest = [];
      from = end + 1;
    }
    if (from < chunk.length) rest.push(chunk.subarray(from));
    if (lines.length > 0) yield lines;
  }
  if (rest.length > 0) yield [withoutReturn(Buffer.concat(rest))];
}

function withoutReturn(line: Buffer): Buffer {
  return line.at(-1) === RETURN ? line.subarray(0, -1) : line;
}

function recordReader({ json, keySeparator }: ProduceOptions): (line: Buffer, number: number) => RecordInput {
  if (json) {
    return (line, number) => {
      try {
        return decodeRecord(line.toString());
      } catch (error) {
        throw new CommandError(`Line ${number} is not a record in JSON: ${(error as Error).message}.`);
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
