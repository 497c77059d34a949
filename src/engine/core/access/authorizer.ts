import type { ClusterConfigDescription } from '../../common/cluster-config.ts';
import { isInternalTopic } from '../coordinator-partition.ts';
import { type Acl, ANY, covers, type Operation, operationsOf, type ResourceType } from './acl.ts';

export interface AuthorizerSettings {
  /** Principals that may do everything. */
  readonly superUsers: readonly string[];
  /** Whether everyone may use a resource that no rule is about. */
  readonly isOpenWithoutRules: boolean;
}

/** While the cluster's configuration is still unknown, only the broker's own threads may do anything. */
export function authorizerSettings(config: ClusterConfigDescription): AuthorizerSettings {
  const superUsers = String(config['super.users']?.value ?? '').split(';');
  return {
    superUsers: superUsers.map((each) => each.trim()).filter((each) => each !== ''),
    isOpenWithoutRules: config['allow.everyone.if.no.acl.found']?.value === 'true',
  };
}

/** Maps an operation to those that include it: who may read a topic may also describe it. */
const INCLUDED_IN: { readonly [operation in Operation]?: readonly Operation[] } = {
  describe: ['read', 'write', 'delete', 'alter'],
  describeConfigs: ['alterConfigs'],
};

/**
 * What ordinary clients do with the cluster. The other operations show or change the rules, the users, or
 * what brokers do for each other.
 */
const ORDINARY: readonly Operation[] = ['create', 'idempotentWrite'];

/**
 * Whether this right would be a way around all rules. Internal topics count too, because they name groups,
 * topics and producers.
 */
function governs(operation: Operation, type: ResourceType, name: string): boolean {
  if (type === 'cluster') return !ORDINARY.includes(operation);
  return type === 'topic' && isInternalTopic(name) && operation !== 'describe';
}

/**
 * Decides who may do what, as Kafka does. A rule that denies wins over one that allows. A resource without
 * any rule is only for super users, unless the settings say otherwise. If there are super users, only they
 * govern the cluster as long as no rule is about it.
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

  /** Whether everyone may do everything, so that nothing has to be checked. */
  get isOpen(): boolean {
    const { superUsers, isOpenWithoutRules } = this.#settings;
    return this.acls.length === 0 && isOpenWithoutRules && superUsers.length === 0;
  }

  allows(principal: string, host: string, operation: Operation, type: ResourceType, name: string): boolean {
    const { superUsers, isOpenWithoutRules } = this.#settings;
    if (superUsers.includes(principal)) return true;
    const rules = this.#rulesFor(type, name);
    if (rules.length === 0) {
      return isOpenWithoutRules && !(superUsers.length > 0 && governs(operation, type, name));
    }
    const own = rules.filter((acl) => concerns(acl, principal, host));
    if (own.some((acl) => acl.permission === 'deny' && isFor(acl, operation))) return false;
    return own.some((acl) => acl.permission === 'allow' && includes(acl, operation));
  }

  /** Whether the principal may do this with at least one resource of the type, existing or not. */
  allowsAny(principal: string, host: string, operation: Operation, type: ResourceType): boolean {
    // No topic or group has an empty name, so only a rule for all of them applies to it.
    if (this.allows(principal, host, operation, type, '')) return true;
    return this.acls.some(
      ({ resourceType, resourceName }) =>
        resourceType === type &&
        resourceName !== ANY &&
        this.allows(principal, host, operation, type, resourceName),
    );
  }

  /** All that the principal may do with a resource. */
  allowed(principal: string, host: string, type: ResourceType, name: string): Operation[] {
    return operationsOf[type].filter((operation) => this.allows(principal, host, operation, type, name));
  }

  #rulesFor(type: ResourceType, name: string): Acl[] {
    const prefixed = this.#prefixed.get(type)?.filter((acl) => covers(acl, name)) ?? [];
    const all = name === ANY ? [] : (this.#literal.get(`${type} ${ANY}`) ?? []);
    return [...(this.#literal.get(`${type} ${name}`) ?? []), ...all, ...prefixed];
  }
}

function concerns(acl: Acl, principal: string, host: string): boolean {
  const everyone = `${principal.slice(0, principal.indexOf(':'))}:${ANY}`;
  return (
    (acl.principal === principal || acl.principal === everyone) && (acl.host === host || acl.host === ANY)
  );
}

function isFor(acl: Acl, operation: Operation): boolean {
  return acl.operation === operation || acl.operation === 'all';
}

function includes(acl: Acl, operation: Operation): boolean {
  return isFor(acl, operation) || INCLUDED_IN[operation]?.includes(acl.operation) === true;
}

function add<Key>(index: Map<Key, Acl[]>, key: Key, acl: Acl): void {
  const known = index.get(key);
  if (known === undefined) index.set(key, [acl]);
  else known.push(acl);
}
