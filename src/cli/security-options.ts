// The options with which commands log in to a cluster, and with which `start` makes clients log in.
import { readFileSync } from 'node:fs';
import { type Command, Option } from 'commander';
import type { SecurityOptions } from '../client/tcp/security.ts';
import { CommandError } from './command-line.ts';

export interface LoginOptions {
  readonly login?: string;
  readonly mechanism?: 'PLAIN' | 'SCRAM-SHA-256' | 'SCRAM-SHA-512';
  readonly tls?: true;
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
}

/** The side of a mirror that these options are for. Other commands have only one cluster. */
type Side = '' | 'from-';

/**
 * Adds the other ways to a cluster to each command that takes its addresses: a data directory, or a login. The
 * login can also come from environment variables.
 */
export function addAccess(command: Command): void {
  if (!command.options.some(({ long }) => long === '--bootstrap')) return;
  const help = 'use this data directory instead, through its host if it has one';
  command.addOption(new Option('--data <directory>', help).conflicts('bootstrap'));
  addLoginFor(command, '', '');
}

/** `whom` names the cluster in the help. */
export function addLoginFor(command: Command, side: Side, whom: string): void {
  const of = environmentOf(side);
  const login = new Option(
    `--${side}login <user>`,
    `log in${whom} as this user, with the password in ${of('PASSWORD')}`,
  );
  const mechanism = new Option(`--${side}mechanism <name>`, 'how to log in (default: SCRAM-SHA-256)');
  const ca = new Option(`--${side}ca <file>`, 'use TLS, and trust this certificate');
  command
    .addOption(login.env(of('USER')))
    .addOption(mechanism.choices(['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512']))
    .option(`--${side}tls`, 'use TLS, and trust the authorities that Node.js trusts')
    .addOption(ca.env(of('CA')))
    .option(`--${side}cert <file>`, 'certificate of this client, if the brokers ask for one')
    .option(`--${side}key <file>`, 'key of this certificate');
}

function environmentOf(side: Side): (name: string) => string {
  return (name) => `TIDEMARK_${side === '' ? '' : 'FROM_'}${name}`;
}

export function securityOf(
  { login: user, mechanism, tls, ca, cert, key }: LoginOptions,
  side: Side = '',
): SecurityOptions {
  const files = { ...(ca && { ca }), ...(cert && { cert }), ...(key && { key }) };
  const security = { tls: Object.keys(files).length > 0 ? files : tls === true };
  // An empty environment variable counts as unset.
  if (!user) return security;
  // The password comes from the environment, because others could see it on the command line.
  const variable = environmentOf(side)('PASSWORD');
  const password = process.env[variable];
  if (!password)
    throw new CommandError(`The password of '${user}' is missing. Set the environment variable ${variable}.`);
  return { ...security, sasl: { username: user, password, ...(mechanism && { mechanism }) } };
}

/** Reads a file with a user in each line: the name, a colon, and the password. Errors show none of it. */
export function readUsers(path: string): Record<string, string> {
  const lines = readFileSync(path, 'utf8').split(/\r?\n/);
  const users = lines.flatMap((line, n): [string, string][] => {
    if (/^\s*(#|$)/.test(line)) return [];
    const colon = line.indexOf(':');
    if (colon > 0 && colon < line.length - 1) return [[line.slice(0, colon), line.slice(colon + 1)]];
    const sentence = `Line ${n + 1} of ${path} must be a name, a colon and a password, such as alice:secret.`;
    throw new CommandError(sentence);
  });
  const names = users.map(([name]) => name);
  const twice = names.find((name, n) => names.indexOf(name) !== n);
  if (twice !== undefined) throw new CommandError(`${path} has the user '${twice}' twice.`);
  return Object.fromEntries(users);
}
