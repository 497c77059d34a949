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
import { Output } from './output.ts';
import { BOOTSTRAP, JSON_LINES, type RemoteOptions, withCluster } from './remote.ts';
import { table } from './table.ts';
import { adviceOnUser } from './users.ts';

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
    .description('show and change who may do what in a running cluster')
    .addCommand(listCommand(terminal), { isDefault: true })
    .addCommand(
      changeCommand('add', 'let a user do something, or forbid it', async ({ admin }, acls) => {
        await admin.createAcls(acls);
        const advice = await adviceOn(admin, acls[0].principal);
        if (advice !== undefined) terminal.err(`${advice}\n`);
      }),
    )
    .addCommand(
      changeCommand(
        'remove',
        'remove access rules, which are named as for `add`',
        async ({ admin }, acls) => {
          const removed = await Promise.all(acls.map((acl) => admin.deleteAcls(acl)));
          const missing = acls.find((_, n) => removed[n].length === 0);
          if (missing === undefined) return;
          const { permission, principal, operation, resourceType, resourceName } = missing;
          throw new CommandError(
            `No rule says "${permission} ${principal} ${operation}" for ${resourceType} '${resourceName}'. \`tidemark acls\` lists all rules.`,
          );
        },
      ),
    );
}

/** Returns advice about a new rule for this principal, if it looks strange but is no error. */
async function adviceOn(admin: Client['admin'], principal: string): Promise<string | undefined> {
  const name = principal.slice(principal.indexOf(':') + 1);
  try {
    return await adviceOnUser(admin, name);
  } catch (error) {
    // Adding the rule needed this right, so the rule itself has taken it away.
    if (!(error instanceof TidemarkError) || error.code !== 'CLUSTER_AUTHORIZATION_FAILED') return undefined;
    return 'This rule has taken your own rights on the cluster. To get them back, start it with --config super.users=User:NAME.';
  }
}

function listCommand(terminal: Terminal): Command {
  return new Command('list')
    .description('show all access rules, or those of some users (default)')
    .argument('[user...]')
    .addOption(BOOTSTRAP)
    .option(...JSON_LINES)
    .action(async (users: string[], options: RemoteOptions) => {
      const principals = users.map(principalOf);
      const all = await withCluster(options, ({ client }) => client.admin.listAcls());
      const acls = all.filter(({ principal }) => users.length === 0 || principals.includes(principal));
      const output = new Output(terminal, options.json === true);
      if (options.json) for (const acl of acls) output.line('', acl);
      output.text(acls.length === 0 ? ['There are no access rules.'] : table([HEADERS, ...acls.map(rowOf)]));
      output.flush();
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
  return new Command(name)
    .description(description)
    .addHelpText(
      ...examples(
        `tidemark acls ${name} alice read,write --topic orders`,
        `tidemark acls ${name} '*' read --topic public- --prefix`,
      ),
    )
    .argument('<user>', "a user, or '*' for everyone")
    .argument('<operations>', 'read, write, or others with commas between them', operationsIn)
    .option('--topic <name>', "a topic, or '*' for all")
    .option('--group <name>', 'a consumer group')
    .option('--transactional-id <id>', 'the id of a transactional producer')
    .option('--cluster', 'the cluster itself')
    .option('--prefix', 'the names are beginnings of names')
    .addOption(new Option('--host <address>', 'only for clients with this IP address').default('*', 'any'))
    .option('--deny', 'the rule forbids this, whatever others allow')
    .addOption(BOOTSTRAP)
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
      await withCluster(options, ({ client }) => change(client, acls));
    });
}

function resourcesIn({ topic, group, transactionalId, cluster }: ResourceOptions): [ResourceType, string][] {
  const named = { topic, group, transactionalId, cluster: cluster && CLUSTER_RESOURCE };
  const resources = Object.entries(named).filter(([, name]) => name !== undefined);
  if (resources.length > 0) return resources as [ResourceType, string][];
  throw new CommandError('Say what the rule is about: --topic, --group, --transactional-id or --cluster.');
}

/** Reads operations. Kafka's tools write them with capital letters, and some with hyphens. */
function operationsIn(text: string): Operation[] {
  const known = Object.keys(allOperations) as Operation[];
  return text.split(',').map((part) => {
    const plain = part.trim().replaceAll(/[-_]/g, '').toLowerCase();
    const operation = known.find((each) => each.toLowerCase() === plain);
    if (operation !== undefined) return operation;
    const advice = didYouMean(part, known);
    throw new InvalidArgumentError(`There is no operation '${part}'.${advice} Known: ${known.join(', ')}.`);
  });
}

/** Accepts 'alice' for 'User:alice'. */
function principalOf(user: string): string {
  return user.startsWith('User:') ? user : `User:${user}`;
}
