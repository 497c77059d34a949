import { Command, InvalidArgumentError, Option } from 'commander';
import type { Client } from '../cluster/client/client.ts';
import { didYouMean } from '../engine/common/did-you-mean.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import {
  type Acl,
  operations as allOperations,
  CLUSTER_RESOURCE,
  type Operation,
  type ResourceType,
} from '../engine/core/access/acl.ts';
import { CommandError, examples, type Terminal } from './command-line.ts';
import { printResults, table } from './output.ts';
import { changeCluster, JSON_LINES, type RemoteOptions, remoteCommand, withCluster } from './remote.ts';
import { unknownUserWarning } from './users.ts';

interface ResourceOptions extends RemoteOptions {
  readonly topic?: string;
  readonly group?: string;
  readonly transactionalId?: string;
  readonly cluster?: true;
  readonly prefix?: true;
  readonly host: string;
  readonly deny?: true;
}

export function aclsCommand(terminal: Terminal): Command {
  return new Command('acls')
    .description('list, add and remove ACLs')
    .addCommand(listCommand(terminal), { isDefault: true })
    .addCommand(
      changeCommand('add', 'allow or deny operations for a user', async ({ admin }, acls) => {
        await admin.createAcls(acls);
        const warning = await aclWarning(admin, acls[0].principal);
        if (warning !== undefined) terminal.err(`${warning}\n`);
      }),
    )
    .addCommand(
      changeCommand('remove', 'remove ACLs; takes the same arguments as `add`', async ({ admin }, acls) => {
        const removed = await Promise.all(acls.map((acl) => admin.deleteAcls(acl)));
        const missing = acls.find((_, n) => removed[n].length === 0);
        if (missing === undefined) return;
        const { permission, principal, operation, resourceType, resourceName } = missing;
        throw new CommandError(
          `There is no ACL "${permission} ${principal} ${operation}" for ${resourceType} '${resourceName}'. \`tidemark acls\` lists all ACLs.`,
        );
      }),
    );
}

/** Returns a warning if a new ACL for this principal is valid but probably a mistake. */
async function aclWarning(admin: Client['admin'], principal: string): Promise<string | undefined> {
  const name = principal.slice(principal.indexOf(':') + 1);
  try {
    return await unknownUserWarning(admin, name);
  } catch (error) {
    // The user had this permission on the cluster when adding the ACL. If it is gone now, the new ACL revoked it.
    if (!(error instanceof TidemarkError) || error.code !== 'CLUSTER_AUTHORIZATION_FAILED') return undefined;
    return 'This ACL has revoked your own permissions on the cluster. To regain them, restart it with --config super.users=User:NAME.';
  }
}

function listCommand(terminal: Terminal): Command {
  return remoteCommand('list', 'list all ACLs, or those of the given users (default)')
    .argument('[user...]')
    .option(...JSON_LINES)
    .action(async (users: string[], options: RemoteOptions) => {
      const principals = users.map(principalOf);
      const all = await withCluster(options, ({ client }) => client.admin.listAcls());
      const acls = all.filter(({ principal }) => users.length === 0 || principals.includes(principal));
      printResults(terminal, options, acls, table([HEADERS, ...acls.map(rowOf)], 'There are no ACLs.'));
    });
}

const HEADERS = ['user', 'host', 'rule', 'operation', 'resource', 'name'];

function rowOf(acl: Acl): string[] {
  const { principal, host, permission, operation, resourceType, resourceName, patternType } = acl;
  const name = patternType === 'prefixed' ? `${resourceName}...` : resourceName;
  return [principal, host, permission, operation, resourceType, name];
}

function changeCommand(
  name: string,
  description: string,
  change: (client: Client, acls: readonly Acl[]) => Promise<void>,
): Command {
  return remoteCommand(name, description)
    .addHelpText(
      ...examples(
        `tidemark acls ${name} alice read,write --topic orders`,
        `tidemark acls ${name} '*' read --topic public- --prefix`,
      ),
    )
    .argument('<user>', "a user, or '*' for all users")
    .argument('<operations>', 'comma-separated operations, such as read,write', parseOperations)
    .option('--topic <name>', "a topic, or '*' for all")
    .option('--group <name>', 'a consumer group')
    .option('--transactional-id <id>', 'a transactional id')
    .option('--cluster', 'the cluster itself')
    .option('--prefix', 'match the names as prefixes')
    .addOption(new Option('--host <address>', 'only for clients with this IP address').default('*', 'any'))
    .option('--deny', 'deny the operations, even if other ACLs allow them')
    .action(async (user: string, operations: Operation[], options: ResourceOptions) => {
      const acls = resourcesIn(options).flatMap(([resourceType, resourceName]) =>
        operations.map(
          (operation): Acl => ({
            resourceType,
            resourceName,
            patternType: options.prefix && resourceType !== 'cluster' ? 'prefixed' : 'literal',
            principal: principalOf(user),
            host: options.host,
            operation,
            permission: options.deny ? 'deny' : 'allow',
          }),
        ),
      );
      await changeCluster(options, ({ client }) => change(client, acls));
    });
}

function resourcesIn({ topic, group, transactionalId, cluster }: ResourceOptions): [ResourceType, string][] {
  const named = { topic, group, transactionalId, cluster: cluster && CLUSTER_RESOURCE };
  const resources = Object.entries(named).filter(([, name]) => name !== undefined);
  if (resources.length > 0) return resources as [ResourceType, string][];
  throw new CommandError('Specify a resource: --topic, --group, --transactional-id or --cluster.');
}

/** Parses a list of operations. Also accepts the spelling of Kafka's tools, with capitals and hyphens. */
function parseOperations(text: string): Operation[] {
  const known = Object.keys(allOperations) as Operation[];
  return text.split(',').map((part) => {
    const plain = part.trim().replaceAll(/[-_]/g, '').toLowerCase();
    const operation = known.find((each) => each.toLowerCase() === plain);
    if (operation !== undefined) return operation;
    const hint = didYouMean(part, known);
    throw new InvalidArgumentError(`There is no operation '${part}'.${hint} Known: ${known.join(', ')}.`);
  });
}

function principalOf(user: string): string {
  return user.startsWith('User:') ? user : `User:${user}`;
}
