// Converts ACLs to and from the fields of Kafka's messages, for brokers and clients.

import { TidemarkError } from '../../engine/common/errors.ts';
import {
  type Acl,
  type AclFilter,
  type Operation,
  operations,
  type PatternType,
  type Permission,
  patternTypes,
  permissions,
  type ResourceType,
  resourceTypes,
} from '../../engine/core/access/acl.ts';
import type { MessageOf } from '../../rpc/protocol/schema/message.ts';
import type { createAcls, describeAcls } from './access.ts';

/** In a field of an ACL filter, this number matches any value. */
const ANY = 1;
/** As the pattern type of an ACL filter, this number matches all patterns that apply to the named resource. */
const MATCH = 2;

/** The fields that have the same names in all ACL messages. */
type AclFields = Omit<MessageOf<typeof createAcls.request>['creations'][number], 'resourcePatternType'>;
type FilterFields = MessageOf<typeof describeAcls.request>;

/**
 * Returns the name for a number. Throws if the number is invalid, or stands for something that Tidemark does
 * not support.
 */
function nameOf<Name extends string>(
  what: string,
  table: { readonly [name in Name]: number },
  number: number,
) {
  const names = Object.keys(table) as Name[];
  const found = names.find((name) => table[name] === number);
  if (found !== undefined) return found;
  const known = names.map((name) => `${table[name]} (${name})`).join(', ');
  throw new TidemarkError('INVALID_ARGUMENT', `The ${what} must be one of ${known}; got ${number}.`);
}

export function aclOf(fields: AclFields, patternType: number): Acl {
  const { resourceName, principal, host } = fields;
  return {
    resourceType: nameOf<ResourceType>('resource type', resourceTypes, fields.resourceType),
    resourceName,
    patternType: nameOf<PatternType>('pattern type', patternTypes, patternType),
    principal,
    host,
    operation: nameOf<Operation>('operation', operations, fields.operation),
    permission: nameOf<Permission>('permission', permissions, fields.permissionType),
  };
}

export function fieldsOf(acl: Acl): AclFields & { readonly patternType: number } {
  const { resourceName, principal, host } = acl;
  return {
    resourceType: resourceTypes[acl.resourceType],
    resourceName,
    patternType: patternTypes[acl.patternType],
    principal,
    host,
    operation: operations[acl.operation],
    permissionType: permissions[acl.permission],
  };
}

export function filterOf(fields: FilterFields): AclFilter {
  const { resourceTypeFilter: type, patternTypeFilter: pattern, operation, permissionType } = fields;
  const filter: AclFilter = {
    ...(type !== ANY && { resourceType: nameOf<ResourceType>('resource type', resourceTypes, type) }),
    ...(fields.resourceNameFilter !== null && { resourceName: fields.resourceNameFilter }),
    ...(fields.principalFilter !== null && { principal: fields.principalFilter }),
    ...(fields.hostFilter !== null && { host: fields.hostFilter }),
    ...(operation !== ANY && { operation: nameOf<Operation>('operation', operations, operation) }),
    ...(permissionType !== ANY && {
      permission: nameOf<Permission>('permission', permissions, permissionType),
    }),
  };
  if (pattern === ANY || (pattern === MATCH && filter.resourceName === undefined)) return filter;
  const patternType = nameOf('pattern type', { match: MATCH, ...patternTypes }, pattern);
  return { ...filter, patternType };
}

export function filterFieldsOf(filter: AclFilter): FilterFields {
  const { resourceType, patternType, operation, permission } = filter;
  return {
    resourceTypeFilter: resourceType === undefined ? ANY : resourceTypes[resourceType],
    resourceNameFilter: filter.resourceName ?? null,
    patternTypeFilter:
      patternType === undefined ? ANY : patternType === 'match' ? MATCH : patternTypes[patternType],
    principalFilter: filter.principal ?? null,
    hostFilter: filter.host ?? null,
    operation: operation === undefined ? ANY : operations[operation],
    permissionType: permission === undefined ? ANY : permissions[permission],
  };
}
