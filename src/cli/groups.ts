import { Command } from 'commander';
import { notAuthorizedMessage } from '../engine/client/common-errors.ts';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import { printable, TidemarkError } from '../engine/common/errors.ts';
import { OFFSETS_TOPIC } from '../engine/core/coordinator-partition.ts';
import type {
  GroupDescription,
  GroupListing,
  OffsetReset,
  PartitionLag,
  ResetOffsetsOptions,
} from '../groups/client/types.ts';
import {
  integer,
  POSITIONS_HELP,
  positionOrOffset,
  repeated,
  type TopicSelection,
  topicSelection,
} from './arguments.ts';
import { type CommandContext, CommandError, ExitCode, examples, type Terminal } from './command-line.ts';
import { printResults, table } from './output.ts';
import {
  type ChangeOptions,
  changeCluster,
  DRY_RUN,
  forEachName,
  JSON_LINES,
  type RemoteOptions,
  remoteCommand,
  withCluster,
} from './remote.ts';

interface ResetOptions extends ChangeOptions {
  readonly to?: ResetOffsetsOptions['to'];
  readonly shiftBy?: number;
  readonly topic?: readonly TopicSelection[];
}

interface DeleteOptions extends RemoteOptions {
  readonly topic?: readonly string[];
}

export function groupsCommand(context: CommandContext): Command {
  return new Command('groups')
    .description('list consumer groups and their lag, reset offsets, delete groups')
    .addCommand(listCommand(context), { isDefault: true })
    .addCommand(resetCommand(context))
    .addCommand(deleteCommand(context));
}

function listCommand(context: CommandContext): Command {
  return remoteCommand('list', 'list all groups, or the partitions of the given ones (default)')
    .argument('[group...]')
    .option(...JSON_LINES)
    .action(async (names: string[], options: RemoteOptions) => {
      const groups = await withCluster(options, async ({ client: { admin }, describe }) => {
        const isListed = names.length === 0;
        // Ignore errors here, because the offsets topic may not exist yet, or may be hidden from this user.
        const offsets = isListed ? await describe([OFFSETS_TOPIC]).catch(() => undefined) : undefined;
        if (offsets?.topics[0].partitions.some(({ leader }) => leader === -1)) {
          context.err(`tidemark: Groups may be missing: a partition of '${OFFSETS_TOPIC}' has no leader.\n`);
          context.setExitCode(ExitCode.FAILED);
        }
        const all = isListed ? (await admin.listAvailableGroups()).map(({ group }) => group) : names;
        return forEachName(all, (name) => admin.describeGroup(name), context, isListed);
      });
      printResults(context, options, groups, names.length > 0 ? partitionsText(groups) : groupsText(groups));
      for (const { group, partitions, hiddenTopics = [] } of groups) {
        if (partitions.some(isUnknown)) {
          context.err(
            `tidemark: The lag of group '${group}' is unknown, because a partition has no leader.\n`,
          );
          context.setExitCode(ExitCode.FAILED);
        }
        for (const topic of hiddenTopics) {
          const message = `Group '${group}' also consumes '${topic}', which is not shown.`;
          context.err(`tidemark: ${message} ${notAuthorizedMessage('describe', topic)}\n`);
          context.setExitCode(ExitCode.FAILED);
        }
      }
    });
}

function resetCommand(terminal: Terminal): Command {
  return remoteCommand('reset', 'reset the offsets of a group without members')
    .addHelpText(
      ...examples(
        'tidemark groups reset billing --to 2h --dry-run',
        'tidemark groups reset billing --shift-by -100 --topic orders:0,2',
      ),
    )
    .argument('<group>')
    .option('--to <position>', `${POSITIONS_HELP}; or an offset`, positionOrOffset)
    .option('--shift-by <records>', 'move by this many records; negative values rewind', integer)
    .option(
      '--topic <name>',
      'only this topic, or some partitions: orders:0,2; repeatable (default: all with committed offsets)',
      topicSelection,
    )
    .option(...DRY_RUN)
    .option(...JSON_LINES)
    .action(async (group: string, options: ResetOptions) => {
      const { to, shiftBy, dryRun = false } = options;
      if ((to === undefined) === (shiftBy === undefined))
        throw new CommandError('Specify either --to or --shift-by.');
      const target = to ?? { shiftBy: shiftBy as number };
      const changes = await changeCluster(options, async ({ client: { admin } }) => {
        const groups = await admin.listAvailableGroups();
        const reset = { ...selectionOf(options.topic), to: target, dryRun };
        const resets = await admin.resetOffsets(group, reset).catch((error) => {
          if (!(error instanceof TidemarkError) || error.code !== 'GROUP_ID_NOT_FOUND') throw error;
          throw new CommandError(
            `Group '${group}' has no committed offsets.${suggestGroup(group, groups)} To set its initial offsets, specify its topics with --topic.`,
          );
        });
        const warning = resetWarning(group, groups, resets);
        if (warning !== undefined) terminal.err(`${warning}\n`);
        return resets;
      });
      const rows = changes.map(({ topic, partition, previous: before, offset: after }) => ({
        topic,
        partition,
        before,
        after,
      }));
      const cells = rows.map((row) => [row.topic, row.partition, offsetText(row.before), row.after]);
      const ifEmpty = 'Nothing changes: the group has no committed offsets there.';
      printResults(
        terminal,
        options,
        rows,
        table([['topic', 'partition', 'before', 'after'], ...cells], ifEmpty),
      );
    });
}

function selectionOf(
  parts: readonly TopicSelection[] | undefined,
): Pick<ResetOffsetsOptions, 'topics' | 'partitions'> | undefined {
  if (parts === undefined) return undefined;
  const partitions = parts.flatMap(({ topic, partitions = [] }) =>
    partitions.map((partition) => ({ topic, partition })),
  );
  return {
    topics: parts.flatMap(({ topic, partitions }) => (partitions === undefined ? [topic] : [])),
    ...(partitions.length > 0 && { partitions }),
  };
}

/** Returns a warning if resetting this group is probably a mistake. `groups` was listed before the reset. */
function resetWarning(
  name: string,
  groups: readonly GroupListing[],
  resets: readonly OffsetReset[],
): string | undefined {
  const found = groups.find(({ group }) => group === name);
  // The list lacks a group whose coordinator was down.
  if (found === undefined && resets.some(({ previous }) => previous >= 0)) return undefined;
  if (found === undefined)
    return `Group '${name}' did not exist, so these are its initial offsets.${suggestGroup(name, groups)}`;
  if (found.state === 'empty') return undefined;
  return `Group '${name}' has active members. Close its consumers before you reset its offsets.`;
}

function suggestGroup(name: string, groups: readonly GroupListing[]): string {
  const known = groups.map(({ group }) => group);
  return known.includes(name) ? '' : didYouMean(name, known);
}

function deleteCommand(context: CommandContext): Command {
  return remoteCommand('delete', 'delete groups without members, and their offsets')
    .argument('<group...>')
    .option(
      '--topic <name>',
      'delete only the offsets of this topic, which no member may be consuming; repeatable',
      repeated,
    )
    .action(async (names: string[], { topic, ...options }: DeleteOptions) => {
      await changeCluster(options, ({ client: { admin } }) =>
        forEachName(
          names,
          (name) => (topic === undefined ? admin.deleteGroup(name) : admin.deleteOffsets(name, topic)),
          context,
        ),
      );
    });
}

function offsetText(offset: number): number | string {
  return offset === -1 ? 'none' : offset;
}

function isUnknown({ lag }: PartitionLag): boolean {
  return lag === -1;
}

function lagText(lag: number): number | string {
  return lag === -1 ? 'no leader' : lag;
}

function groupsText(groups: readonly GroupDescription[]): string[] {
  const rows = groups.map(({ group, state, members, partitions }) => [
    group,
    state,
    members.length,
    partitions.some(isUnknown) ? 'unknown' : partitions.reduce((sum, { lag }) => sum + lag, 0),
  ]);
  return table([['group', 'state', 'members', 'lag'], ...rows], 'There are no groups.');
}

function partitionsText(groups: readonly GroupDescription[]): string[] {
  const idle = groups.flatMap(({ group, members }) =>
    members
      .filter(({ partitions }) => partitions.length === 0)
      .map(({ memberId }) => `A member of ${printable(group)} has no partition: ${printable(memberId)}`),
  );
  return [...table(partitionRows(groups)), ...idle];
}

function partitionRows(groups: readonly GroupDescription[]): (string | number)[][] {
  const rows = groups.flatMap(({ group, members, partitions }) =>
    partitions.map(({ topic, partition, offset, lag }) => {
      const owner = members.find((member) =>
        member.partitions.some((each) => each.topic === topic && each.partition === partition),
      );
      return [group, topic, partition, offsetText(offset), lagText(lag), owner?.memberId ?? ''];
    }),
  );
  return [['group', 'topic', 'partition', 'committed', 'lag', 'member'], ...rows];
}
