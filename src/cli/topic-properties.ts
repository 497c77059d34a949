import { Command } from 'commander';
import { describeProperties, propertyNames } from '../engine/common/config.ts';
import { isIgnored } from '../engine/common/ignored-settings.ts';
import type { Terminal } from './command-line.ts';
import { printResults } from './output.ts';

export function topicPropertiesCommand(terminal: Terminal): Command {
  return new Command('topic-properties')
    .description('list topic properties with their defaults and valid values')
    .option('--json', 'print one JSON object per line')
    .addHelpText(
      'after',
      "\nUse them in the config of createTopic, or of Cluster.start for all topics. The names are Kafka's.",
    )
    .action(({ json }: { json?: true }) => {
      if (json) return printResults(terminal, { json }, describeProperties(), []);
      for (const { name, default: onDisk, memoryDefault, values, help } of describeProperties()) {
        const inMemory = memoryDefault === undefined ? '' : `; in memory ${memoryDefault}`;
        terminal.out(`${name}\n  ${help}\n  Default ${onDisk}${inMemory}. Values: ${values}.\n`);
      }
      terminal.out(`\nAccepted, but ignored: ${propertyNames().filter(isIgnored).join(', ')}.\n`);
    });
}
