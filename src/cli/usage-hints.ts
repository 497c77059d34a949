// After a usage error, suggests the command that the user probably meant. Commander itself only catches misspellings.
import type { Command } from 'commander';

/** Hints for subcommands and options that users often expect, but that do not exist. */
const HINTS: ReadonlyMap<string, string> = new Map([
  ['queues create', 'a queue is created with its first job: run tidemark queues send QUEUE VALUE'],
  [
    'queues delete',
    'to delete a queue with all its jobs, run tidemark topics delete QUEUE; to delete one job, run tidemark queues remove QUEUE ID',
  ],
  ['topics create --partitions', 'run tidemark topics create NAME:PARTITIONS, such as orders:3'],
  ['topics create --replication-factor', 'run tidemark topics create NAME --replicas NUMBER'],
]);

export function usageHint(root: Command, args: readonly string[]): string | undefined {
  const [first = '', second = '', ...rest] = args;
  const command = subcommandOf(root, first);
  if (command === undefined) {
    // Users easily omit the first word, such as the `log` of `log verify`.
    const parents = root.commands.filter((parent) => subcommandOf(parent, first) !== undefined);
    const meant = parents.map((parent) => `tidemark ${parent.name()} ${first}`);
    return meant.length > 0 ? `did you mean ${meant.join(' or ')}?` : undefined;
  }
  if (subcommandOf(command, second) !== undefined)
    return rest.map((option) => HINTS.get(`${first} ${second} ${option.split('=')[0]}`)).find(Boolean);
  // Kafka's tools take their action as an option, such as --create. Their --describe is our `list`.
  const action = second.replace(/^--/, '').replace(/^describe$/, 'list');
  if (subcommandOf(command, action) !== undefined) return `did you mean tidemark ${first} ${action}?`;
  return HINTS.get(`${first} ${action}`);
}

function subcommandOf(parent: Command, name: string): Command | undefined {
  return parent.commands.find((command) => command.name() === name);
}
