// The options with which commands log in to a cluster, and with which `start` makes clients log in.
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

/**
 * Adds the other ways to a cluster to each command that takes its addresses: a data directory, or a login. The
 * login can also come from environment variables.
 */
export function addAccess(command: Command): void {
  if (!command.options.some(({ long }) => long === '--bootstrap')) return;
  const help = 'use this data directory instead, through its host if it has one';
  command.addOption(new Option('--data <directory>', help).conflicts('bootstrap'));
  const login = new Option('--login <user>', 'log in as this user, with the password in TIDEMARK_PASSWORD');
  const mechanism = new Option('--mechanism <name>', 'how to log in (default: SCRAM-SHA-256)');
  const ca = new Option('--ca <file>', 'use TLS, and trust this certificate');
  command
    .addOption(login.env('TIDEMARK_USER'))
    .addOption(mechanism.choices(['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512']))
    .option('--tls', 'use TLS, and trust the authorities that Node.js trusts')
    .addOption(ca.env('TIDEMARK_CA'))
    .option('--cert <file>', 'certificate of this client, if the brokers ask for one')
    .option('--key <file>', 'key of this certificate');
}

export function securityOf({ login: user, mechanism, tls, ca, cert, key }: LoginOptions): SecurityOptions {
  const files = { ...(ca && { ca }), ...(cert && { cert }), ...(key && { key }) };
  const security = { tls: Object.keys(files).length > 0 ? files : tls === true };
  // An empty environment variable counts as unset.
  if (!user) return security;
  // The password comes from the environment, because others could see it on the command line.
  const password = process.env.TIDEMARK_PASSWORD;
  if (!password)
    throw new CommandError(
      `The password of '${user}' is missing. Set the environment variable TIDEMARK_PASSWORD.`,
    );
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
