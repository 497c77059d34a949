import { type Command, Option } from 'commander';
import { checkHttp, type HttpSettings } from '../cluster/http-options.ts';
import { ROLES, type Role } from '../cluster/http-roles.ts';
import { HttpServer } from '../console/http-server.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import { isLoopback } from '../kafka/main/listen-options.ts';
import { list, wholeNumber } from './arguments.ts';
import { CommandError, examples, exitCodeOf, type Terminal } from './command-line.ts';
import { type RemoteOptions, remoteCommand, withCluster } from './remote.ts';
import { StopSignals } from './stop-signals.ts';

interface Options extends RemoteOptions {
  readonly port: number;
  readonly host: string;
  readonly allowedHosts?: readonly string[];
  readonly role?: Role;
}

export function consoleCommand(terminal: Terminal): Command {
  const role = 'what its users may do (default: administer on a loopback address, and otherwise view)';
  return remoteCommand('console', 'serve the web console for a data directory or a running cluster')
    .option('--port <port>', 'port to listen on; 0 picks a free one', wholeNumber, 8080)
    .option('--host <address>', 'address to listen on; 0.0.0.0 for all interfaces', '127.0.0.1')
    .option('--allowed-hosts <names>', 'comma-separated DNS names by which browsers may call it', list)
    .addOption(new Option('--role <role>', role).choices(ROLES))
    .addHelpText(...examples('tidemark console --data ./data', 'tidemark console --port 3000 --role view'))
    .action((options: Options) => serve(options, terminal));
}

async function serve(options: Options, terminal: Terminal): Promise<void> {
  await withCluster(options, async ({ client }) => {
    const server = await listen(options);
    const signals = new StopSignals();
    try {
      server.serveConsole(client);
      if ('isHost' in client && client.isHost)
        terminal.err(
          'No process was hosting the directory, so this command does until it ends. openQueue() and connect() can join it, but Cluster.start() finds it locked.\n',
        );
      if (!isLoopback(options.host))
        terminal.err(
          `There is no login: anyone who can reach ${options.host} has the role '${server.role}'.\n`,
        );
      terminal.out(`The console is at ${server.address} with the role '${server.role}'. Ctrl-C stops it.\n`);
      await signals.requested;
    } finally {
      server.close();
      // Keep the signal handlers until the client has closed, so that a second Ctrl-C can end a slow close.
      await client.close().finally(() => signals.dispose());
    }
  });
}

async function listen({ port, host, allowedHosts, role }: Options): Promise<HttpServer> {
  try {
    return await HttpServer.listen(
      checkHttp({ port, host, allowedHosts, role }) as HttpSettings,
      undefined,
      true,
    );
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    const message = error.message
      .replace('http.allowedHosts', '--allowed-hosts')
      .replace(/\bhttp\.(?=port|host)/g, '--');
    throw new CommandError(message, exitCodeOf(error));
  }
}
