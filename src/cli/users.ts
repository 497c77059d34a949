import { Command } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import { readClusterFile } from '../engine/data-directory/cluster-file.ts';
import { configuredUserError } from '../kafka/main/users.ts';
import { type CommandContext, CommandError, ExitCode, type Terminal } from './command-line.ts';
import { printResults } from './output.ts';
import {
  changeCluster,
  forEachName,
  JSON_LINES,
  type RemoteOptions,
  remoteCommand,
  withCluster,
} from './remote.ts';
import { StopSignals } from './stop-signals.ts';

const ENTER = /[\r\n]/;
const INTERRUPT = '\u0003';
const BACKSPACE = '\u007f';

export function usersCommand(context: CommandContext): Command {
  return new Command('users')
    .description('list, add and delete users, and change passwords')
    .addCommand(listCommand(context), { isDefault: true })
    .addCommand(setCommand(context))
    .addCommand(deleteCommand(context));
}

/**
 * Returns a warning if no user has this name, which may be a typo. There is no warning if the cluster has no users at
 * all, because such a cluster does not use logins.
 */
export async function unknownUserWarning(admin: Client['admin'], name: string): Promise<string | undefined> {
  const users = await admin.listUsers();
  // Unauthenticated clients (ANONYMOUS) and certificate principals, such as CN=alice, are not stored as
  // users.
  const isOther = name === 'ANONYMOUS' || /[*=]/.test(name);
  if (users.length === 0 || users.includes(name) || isOther) return undefined;
  return `There is no user '${name}' yet.${didYouMean(name, users)}`;
}

function listCommand(terminal: Terminal): Command {
  return remoteCommand('list', 'list all users (default)')
    .option(...JSON_LINES)
    .action(async (options: RemoteOptions) => {
      const names = await withCluster(options, ({ client }) => client.admin.listUsers());
      const users = names.map((name) => ({ name }));
      printResults(terminal, options, users, names.length === 0 ? ['There are no users.'] : names);
    });
}

function setCommand(terminal: Terminal): Command {
  return remoteCommand('set', 'add a user or change a password, which is read from stdin')
    .argument('<name>')
    .action(async (name: string, options: RemoteOptions) => {
      const password = await readPassword(name, terminal);
      if (password === '') throw new CommandError('The input has no password.');
      await changeCluster(options, ({ client }) => {
        // A host without `listen`, such as this command, would store a password that the next start overrides.
        if (options.data !== undefined && readClusterFile(options.data)?.settings.users?.includes(name))
          throw configuredUserError(name);
        return client.admin.setUser(name, password);
      });
      // A TCP connection without a login shows that the brokers ask for none. --data never needs a login.
      if (!options.login && options.data === undefined)
        terminal.err(
          'This cluster asks for no login, so passwords have no effect yet. Start it with --users to require them.\n',
        );
    });
}

function deleteCommand(context: CommandContext): Command {
  return remoteCommand('delete', 'delete users')
    .argument('<name...>')
    .action((names: string[], options: RemoteOptions) =>
      changeCluster(options, async ({ client }) => {
        await forEachName(names, (name) => client.admin.deleteUser(name), context);
      }),
    );
}

/** Reads the first line of stdin, without echo in a terminal. */
async function readPassword(name: string, terminal: Terminal): Promise<string> {
  const { keys } = terminal;
  if (keys !== undefined) terminal.err(`Password for ${name}: `);
  keys?.setRawMode(true);
  const interrupted = new CommandError('Interrupted. Nothing was changed.', ExitCode.FAILED);
  const signals = new StopSignals(() => process.stdin.destroy(interrupted));
  try {
    let typed = '';
    for await (const chunk of process.stdin.setEncoding('utf8')) {
      for (const character of String(chunk)) {
        if (ENTER.test(character)) return typed;
        if (keys !== undefined && character === INTERRUPT) throw interrupted;
        typed = keys !== undefined && character === BACKSPACE ? typed.slice(0, -1) : typed + character;
      }
    }
    return typed;
  } finally {
    signals.dispose();
    if (keys !== undefined) terminal.err('\n');
    keys?.setRawMode(false);
  }
}
