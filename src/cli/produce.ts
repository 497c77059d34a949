import type { Command } from 'commander';
import { PossiblyWrittenError } from '../engine/client/delivery-errors.ts';
import { ANY_TOPIC, checkRecord, type RecordRules } from '../engine/client/record-check.ts';
import { isCompacted } from '../engine/common/config.ts';
import type { RecordInput } from '../engine/common/types.ts';
import type { TopicInfo } from '../engine/shared/client-messages.ts';
import { examples, type Terminal } from './command-line.ts';
import { writeLines } from './input.ts';
import { decodeRecord } from './records.ts';
import { changeCluster, type RemoteOptions, remoteCommand } from './remote.ts';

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
        const { metadata } = client.session;
        await metadata.find(topic);
        let count = 0;
        await writeLines({
          write: (line) => {
            const record = recordOf(line, options);
            // Validate the record now. producer.send() rejects asynchronously, when later lines have already been sent.
            checkRecord(record, rulesOf(metadata.known(topic)));
            return producer.send(topic, record);
          },
          mayBeWritten: (error) => error instanceof PossiblyWrittenError,
          onWritten: async ({ length }) => (count += length),
          abandon: (error) => producer.abandon(error),
        });
        if (terminal.showsProgress) terminal.err(`${count} written to '${topic}'.\n`);
      }),
    );
}

function rulesOf(topic: TopicInfo | undefined): RecordRules {
  if (topic === undefined) return ANY_TOPIC;
  const { config, partitions } = topic;
  return { maxBytes: config['max.message.bytes'], needsKey: isCompacted(config), partitions };
}

function recordOf(line: Buffer, { json, keySeparator, keepPartitions }: ProduceOptions): RecordInput {
  if (json) return decodeRecord(line, keepPartitions);
  if (keySeparator === undefined) return { value: line };
  const at = line.indexOf(keySeparator);
  if (at === -1) throw new Error(`It has no key, because it lacks '${keySeparator}'.`);
  return { key: line.subarray(0, at), value: line.subarray(at + Buffer.byteLength(keySeparator)) };
}
