// Authentication and TLS options of the commands, and the users file of `start`.
import { readFileSync } from 'node:fs';
import { type Command, Option } from 'commander';
import type { SecurityOptions } from '../kafka/client/security.ts';
import { CommandError } from './command-line.ts';

export interface LoginOptions {
  readonly login?: string;
  readonly mechanism?: 'PLAIN' | 'SCRAM-SHA-256' | 'SCRAM-SHA-512';
  readonly tls?: true;
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
}

/** Adds --data and the authentication and TLS options to a command that has --bootstrap. */
export function addConnectionOptions(command: Command): void {
  if (!command.options.some(({ long }) => long === '--bootstrap')) return;
  const help = 'use this data directory instead, through its host if it has one';
  command.option('--data <directory>', help).hook('preAction', () => {
    // Commander's conflicts() is not used, because it would also reject --data when TIDEMARK_BOOTSTRAP is set. In that
    // case, --data should override the variable.
    if (command.opts().data !== undefined && command.getOptionValueSource('bootstrap') === 'cli')
      throw new CommandError('--data cannot be used with --bootstrap.');
  });
  // Reject an empty argument instead of using the default, because it usually comes from an unset shell variable.
  for (const name of ['bootstrap', 'login', 'ca', 'cert', 'key'])
    command.on(`option:${name}`, (value: string) => {
      if (value.trim() === '') throw new CommandError(`--${name} is empty.`);
    });
  const login = new Option('--login <user>', 'log in as this user, with the password in TIDEMARK_PASSWORD');
  const mechanism = new Option('--mechanism <name>', 'the SASL mechanism (default: SCRAM-SHA-256)');
  const ca = new Option('--ca <file>', 'use TLS, and trust this certificate');
  command
    .addOption(login.env('TIDEMARK_USER'))
    .addOption(mechanism.choices(['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512']))
    .option('--tls', 'use TLS, and trust the default CAs of Node.js')
    .addOption(ca.env('TIDEMARK_CA'))
    .option('--cert <file>', 'the client certificate, if the brokers require one')
    .option('--key <file>', 'the private key for --cert');
}

export function securityOf({ login: user, mechanism, tls, ca, cert, key }: LoginOptions): SecurityOptions {
  const files = { ...(ca && { ca }), ...(cert && { cert }), ...(key && { key }) };
  const security = { tls: Object.keys(files).length > 0 ? files : tls === true };
  // An empty environment variable counts as unset.
  if (!user) return security;
  // The password comes from the environment, because other users can see the command line.
  const password = process.env.TIDEMARK_PASSWORD;
  if (!password)
    throw new CommandError(
      `The password of '${user}' is missing. Set the environment variable TIDEMARK_PASSWORD.`,
    );
  return { ...security, sasl: { username: user, password, ...(mechanism && { mechanism }) } };
}

/** Reads a file of `name:password` lines. Errors never quote a password. */
export function readUsers(path: string): Record<string, string> {
  const lines = readFileSync(path, 'utf8').split(/\r?\n/);
  const users = lines.flatMap((line, n): [string, string][] => {
    if (/^\s*(#|$)/.test(line)) return [];
    const colon = line.indexOf(':');
    if (colon > 0 && colon < line.length - 1) return [[line.slice(0, colon), line.slice(colon + 1)]];
    const message = `Line ${n + 1} of ${path} must be a name, a colon and a password, such as alice:secret.`;
    throw new CommandError(message);
  });
  const names = users.map(([name]) => name);
  const duplicate = names.find((name, n) => names.indexOf(name) !== n);
  if (duplicate !== undefined) throw new CommandError(`${path} has the user '${duplicate}' twice.`);
  return Object.fromEntries(users);
}
