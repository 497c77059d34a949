import {
  CLUSTER_RESOURCE,
  type Operation,
  operations,
  operationsOf,
  type ResourceType,
} from '../../engine/core/access/acl.ts';
import type { Authorizer } from '../../engine/core/access/authorizer.ts';

/**
 * The permissions of one TCP client. Requests get no such object if they come from any other kind of client, or if the
 * cluster is open to everyone.
 */
export class Permissions {
  readonly principal: string;
  /**
   * The source of the current ACLs. They are looked up for each check, because some checks run only after the request
   * was served, when the ACLs may have changed.
   */
  readonly #cluster: { readonly authorizer: Authorizer };
  readonly #host: string;

  constructor(cluster: { readonly authorizer: Authorizer }, principal: string, clientHost: string) {
    this.#cluster = cluster;
    this.principal = principal;
    // ACLs name hosts without Kafka's leading slash and without the IPv6 prefix of IPv4 addresses.
    this.#host = clientHost.replace(/^\//, '').replace(/^::ffff:(?=\d+\.)/, '');
  }

  allows(operation: Operation, type: ResourceType, name = CLUSTER_RESOURCE): boolean {
    return this.#cluster.authorizer.allows(this.principal, this.#host, operation, type, name);
  }

  /** Whether the operation is allowed on at least one resource of this type. */
  allowsAny(operation: Operation, type: ResourceType): boolean {
    return this.#cluster.authorizer.allowsAny(this.principal, this.#host, operation, type);
  }
}

/** Returns the operations that the client may perform on a resource, as a bit field for responses. */
export function operationsOn(
  permissions: Permissions | undefined,
  type: ResourceType,
  name?: string,
): number {
  return operationsOf[type]
    .filter((operation) => permissions === undefined || permissions.allows(operation, type, name))
    .reduce((bits, operation) => bits | (1 << operations[operation]), 0);
}
