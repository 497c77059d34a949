import type { ClusterConfigDescription } from '../../common/cluster-config.ts';
import { isInternalTopic } from '../coordinator-partition.ts';
import { type Acl, ANY, covers, type Operation, type ResourceType } from './acl.ts';

export interface AuthorizerSettings {
  readonly superUsers: readonly string[];
  /** Whether everyone may use a resource that has no rules. */
  readonly isOpenWithoutRules: boolean;
}

/** Reads the settings from the cluster's configuration. If `config` is empty, only rules can allow an operation. */
export function authorizerSettings(config: ClusterConfigDescription): AuthorizerSettings {
  const superUsers = String(config['super.users']?.value ?? '').split(';');
  return {
    superUsers: superUsers.map((each) => each.trim()).filter((each) => each !== ''),
    isOpenWithoutRules: config['allow.everyone.if.no.acl.found']?.value === 'true',
  };
}

/** Maps an operation to those that imply it: permission to read a topic includes describing it. */
const IMPLIED_BY: { readonly [operation in Operation]?: readonly Operation[] } = {
  describe: ['read', 'write', 'delete', 'alter'],
  describeConfigs: ['alterConfigs'],
};

/**
 * The operations on the cluster resource that ordinary clients need. All other cluster operations are privileged,
 * because they expose or change access rules, users or the traffic between brokers.
 */
const UNPRIVILEGED: readonly Operation[] = ['create', 'idempotentWrite'];

/**
 * Whether the operation is privileged, which means that a client could use it to get around the access rules. Access to
 * internal topics is privileged too, because their records reveal the names of groups, topics and producers.
 */
function isPrivileged(operation: Operation, type: ResourceType, name: string): boolean {
  if (type === 'cluster') return !UNPRIVILEGED.includes(operation);
  return type === 'topic' && isInternalTopic(name) && operation !== 'describe';
}

/**
 * Authorizes operations as Kafka does:
 * - Super users may do everything.
 * - A rule that denies an operation overrides a rule that allows it.
 * - Only super users may use a resource that has no rules, unless `isOpenWithoutRules` is set.
 *
 * If the cluster has super users, `isOpenWithoutRules` does not apply to privileged operations.
 */
export class Authorizer {
  readonly acls: readonly Acl[];
  readonly #settings: AuthorizerSettings;
  /** The literal rules, keyed by the resource's type and name. */
  readonly #literal = new Map<string, Acl[]>();
  readonly #prefixed = new Map<ResourceType, Acl[]>();

  constructor(acls: readonly Acl[], settings: AuthorizerSettings) {
    this.acls = acls;
    this.#settings = settings;
    for (const acl of acls) {
      if (acl.patternType === 'prefixed') add(this.#prefixed, acl.resourceType, acl);
      else add(this.#literal, `${acl.resourceType} ${acl.resourceName}`, acl);
    }
  }

  /** Whether everything is allowed, so that checks can be skipped. */
  get isOpen(): boolean {
    const { superUsers, isOpenWithoutRules } = this.#settings;
    return this.acls.length === 0 && isOpenWithoutRules && superUsers.length === 0;
  }

  allows(principal: string, host: string, operation: Operation, type: ResourceType, name: string): boolean {
    const { superUsers, isOpenWithoutRules } = this.#settings;
    if (superUsers.includes(principal)) return true;
    const rules = this.#rulesFor(type, name);
    if (rules.length === 0) {
      return isOpenWithoutRules && !(superUsers.length > 0 && isPrivileged(operation, type, name));
    }
    const applicable = rules.filter((acl) => appliesTo(acl, principal, host));
    if (applicable.some((acl) => acl.permission === 'deny' && matchesOperation(acl, operation))) return false;
    return applicable.some((acl) => acl.permission === 'allow' && implies(acl, operation));
  }

  /** Whether the principal may perform the operation on at least one resource of the type, which need not exist. */
  allowsAny(principal: string, host: string, operation: Operation, type: ResourceType): boolean {
    // Check the wildcard rules first. No other rule matches the empty name.
    if (this.allows(principal, host, operation, type, '')) return true;
    return this.acls.some(
      ({ resourceType, resourceName }) =>
        resourceType === type &&
        resourceName !== ANY &&
        this.allows(principal, host, operation, type, resourceName),
    );
  }

  #rulesFor(type: ResourceType, name: string): Acl[] {
    const prefixed = this.#prefixed.get(type)?.filter((acl) => covers(acl, name)) ?? [];
    const all = name === ANY ? [] : (this.#literal.get(`${type} ${ANY}`) ?? []);
    return [...(this.#literal.get(`${type} ${name}`) ?? []), ...all, ...prefixed];
  }
}

function appliesTo(acl: Acl, principal: string, host: string): boolean {
  const everyone = `${principal.slice(0, principal.indexOf(':'))}:${ANY}`;
  return (
    (acl.principal === principal || acl.principal === everyone) && (acl.host === host || acl.host === ANY)
  );
}

function matchesOperation(acl: Acl, operation: Operation): boolean {
  return acl.operation === operation || acl.operation === 'all';
}

function implies(acl: Acl, operation: Operation): boolean {
  return matchesOperation(acl, operation) || IMPLIED_BY[operation]?.includes(acl.operation) === true;
}

function add<Key>(index: Map<Key, Acl[]>, key: Key, acl: Acl): void {
  const known = index.get(key);
  if (known === undefined) index.set(key, [acl]);
  else known.push(acl);
}
