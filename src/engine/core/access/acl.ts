// Access rules as Kafka has them. Each name stands beside its number in Kafka's protocol.
import { requireOneOf, requireOptions, show, TidemarkError } from '../../common/errors.ts';

export const resourceTypes = { topic: 2, group: 3, cluster: 4, transactionalId: 5 } as const;
export const patternTypes = { literal: 3, prefixed: 4 } as const;
export const permissions = { deny: 2, allow: 3 } as const;
export const operations = {
  all: 2,
  read: 3,
  write: 4,
  create: 5,
  delete: 6,
  alter: 7,
  describe: 8,
  clusterAction: 9,
  describeConfigs: 10,
  alterConfigs: 11,
  idempotentWrite: 12,
} as const;

export type ResourceType = keyof typeof resourceTypes;
export type PatternType = keyof typeof patternTypes;
export type Permission = keyof typeof permissions;
export type Operation = keyof typeof operations;

/** The only resource of the type 'cluster'. */
export const CLUSTER_RESOURCE = 'kafka-cluster';
/** Stands for every resource, host or user. */
export const ANY = '*';
/** The longest name that a rule may have. The metadata log has no longer ones. */
const TEXT_LENGTH_MAX = 1_000;

/** One rule: it allows or denies a principal an operation on some resources. */
export interface Acl {
  readonly resourceType: ResourceType;
  /** '*' stands for all resources of the type. */
  readonly resourceName: string;
  /** Whether `resourceName` is the whole name of one resource, or the beginning of many names. */
  readonly patternType: PatternType;
  /** The user that the rule is about, such as 'User:alice'. 'User:*' stands for everyone. */
  readonly principal: string;
  /** The client's IP address, or '*'. */
  readonly host: string;
  readonly operation: Operation;
  readonly permission: Permission;
}

/** Finds the rules whose fields have these values. A field that is left out fits every rule. */
export interface AclFilter extends Partial<Omit<Acl, 'patternType'>> {
  /** 'match' finds all rules that count for the resource `resourceName`, also those with prefixes and '*'. */
  readonly patternType?: PatternType | 'match';
}

const FIELDS = [
  'resourceType',
  'resourceName',
  'patternType',
  'principal',
  'host',
  'operation',
  'permission',
];

/** The operations that each type of resource knows, as in Kafka. */
export const operationsOf: { readonly [type in ResourceType]: readonly Operation[] } = {
  topic: ['read', 'write', 'create', 'delete', 'alter', 'describe', 'describeConfigs', 'alterConfigs'],
  group: ['read', 'delete', 'describe', 'describeConfigs', 'alterConfigs'],
  cluster: [
    'create',
    'alter',
    'describe',
    'clusterAction',
    'describeConfigs',
    'alterConfigs',
    'idempotentWrite',
  ],
  transactionalId: ['write', 'describe'],
};

/** Returns the rule with its fields in order, or throws an error that says what is wrong with it. */
export function checkAcl(acl: Acl): Acl {
  requireOptions('an access rule', acl, FIELDS);
  const { resourceType, resourceName, patternType, principal, host, operation, permission } = acl;
  requireOneOf('resourceType', resourceType, Object.keys(resourceTypes));
  requireOneOf('patternType', patternType, Object.keys(patternTypes));
  requireOneOf('permission', permission, Object.keys(permissions));
  requireOneOf(`operation on a ${resourceType}`, operation, ['all', ...operationsOf[resourceType]]);
  requireText('resourceName', resourceName);
  requireText('host', host);
  requireText('principal', principal);
  if (!/^[^:]+:./.test(principal))
    throw refused(`principal must have the form 'User:alice'; got ${show(principal)}.`);
  if (resourceType === 'cluster' && (resourceName !== CLUSTER_RESOURCE || patternType !== 'literal'))
    throw refused(`The only cluster has the name '${CLUSTER_RESOURCE}'; got ${show(resourceName)}.`);
  if (patternType === 'prefixed' && resourceName === ANY)
    throw refused(`'${ANY}' is no prefix. As a literal name it stands for every ${resourceType}.`);
  return { resourceType, resourceName, patternType, principal, host, operation, permission };
}

/** Throws an error that says what is wrong with a filter. */
export function checkAclFilter(filter: AclFilter): AclFilter {
  requireOptions('a filter for access rules', filter, FIELDS);
  const choices = {
    resourceType: Object.keys(resourceTypes),
    patternType: [...Object.keys(patternTypes), 'match'],
    operation: Object.keys(operations),
    permission: Object.keys(permissions),
  };
  for (const [name, allowed] of Object.entries(choices)) {
    const value = filter[name as keyof AclFilter];
    if (value !== undefined) requireOneOf(name, value, allowed);
  }
  for (const name of ['resourceName', 'principal', 'host'] as const)
    if (filter[name] !== undefined) requireText(name, filter[name]);
  if (filter.patternType === 'match' && filter.resourceName === undefined)
    throw refused("patternType 'match' finds the rules for one resource, and needs its resourceName.");
  return filter;
}

export function matchesFilter(acl: Acl, filter: AclFilter): boolean {
  const { resourceName, patternType, ...rest } = filter;
  const fits = Object.entries(rest).every(
    ([name, value]) => value === undefined || acl[name as keyof Acl] === value,
  );
  if (!fits) return false;
  if (patternType === 'match') return covers(acl, resourceName as string);
  if (patternType !== undefined && acl.patternType !== patternType) return false;
  return resourceName === undefined || acl.resourceName === resourceName;
}

/** Whether the rule is about the resource with this name. */
export function covers({ patternType, resourceName }: Acl, name: string): boolean {
  if (patternType === 'prefixed') return name.startsWith(resourceName);
  return resourceName === name || resourceName === ANY;
}

/** Equal rules have equal keys. */
export function keyOfAcl(acl: Acl): string {
  return JSON.stringify(FIELDS.map((name) => acl[name as keyof Acl]));
}

function requireText(what: string, value: unknown): void {
  if (typeof value !== 'string' || value === '' || value.length > TEXT_LENGTH_MAX)
    throw refused(`${what} must be a string of 1 to ${TEXT_LENGTH_MAX} characters; got ${show(value)}.`);
}

function refused(sentence: string): TidemarkError {
  return new TidemarkError('INVALID_ARGUMENT', sentence);
}
