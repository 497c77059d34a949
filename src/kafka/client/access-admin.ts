import { requireSuccess } from '../../engine/client/common-errors.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { Acl, AclFilter } from '../../engine/core/access/acl.ts';
import type { AdminRequest } from '../../engine/shared/admin-requests.ts';
import { createAcls, deleteAcls, describeAcls } from '../protocol/access.ts';
import { aclOf, fieldsOf, filterFieldsOf } from '../protocol/access-messages.ts';
import type { ClusterChanges } from './cluster-changes.ts';
import type { TcpSession } from './tcp-session.ts';

type AccessRequest = Extract<AdminRequest, { type: 'create-acls' | 'delete-acls' | 'list-acls' }>;

const LIST_TIMEOUT_MS = 10_000;

/** The part of Admin that is about access rules. */
export class AccessAdmin {
  readonly #session: TcpSession;
  readonly #changes: ClusterChanges;

  constructor(session: TcpSession, changes: ClusterChanges) {
    this.#session = session;
    this.#changes = changes;
  }

  async answer(request: AccessRequest): Promise<unknown> {
    switch (request.type) {
      case 'create-acls': {
        const creations = request.acls.map(fieldsOf).map(({ patternType, ...fields }) => ({
          ...fields,
          resourcePatternType: patternType,
        }));
        await this.#changes.request(createAcls, { creations }, request.timeoutMs, ({ results }) => results);
        return this.#seen(request.acls.at(-1), true, request.timeoutMs);
      }
      case 'delete-acls': {
        const filters = request.filters.map(filterFieldsOf);
        const { filterResults } = await this.#changes.request(
          deleteAcls,
          { filters },
          request.timeoutMs,
          (response) => response.filterResults,
        );
        const deleted = filterResults.map(({ matchingAcls }) =>
          matchingAcls.map((acl) => aclOf(acl, acl.patternType)),
        );
        await this.#seen(deleted.flat().at(-1), false, request.timeoutMs);
        return deleted;
      }
      case 'list-acls':
        return this.#list(request.filter);
    }
  }

  /** Waits until a rule is there, or has gone. Changes are seen in their order, so the last one is enough. */
  async #seen(acl: Acl | undefined, isThere: boolean, timeoutMs: number): Promise<void> {
    if (acl === undefined) return;
    const isSeen = async (): Promise<boolean> => {
      try {
        return (await this.#list(acl)).length > 0 === isThere;
      } catch (error) {
        // A client that may change rules may see them. So the change has just taken both rights from this
        // client.
        if (error instanceof TidemarkError && error.code === 'CLUSTER_AUTHORIZATION_FAILED') return true;
        throw error;
      }
    };
    await this.#changes.seen('The access rule', timeoutMs, isSeen);
  }

  async #list(filter: AclFilter): Promise<Acl[]> {
    const options = { timeoutMs: LIST_TIMEOUT_MS };
    const response = await this.#session.cluster.request(describeAcls, filterFieldsOf(filter), options);
    requireSuccess(response);
    return response.resources.flatMap(({ acls, patternType, ...resource }) =>
      acls.map((acl) => aclOf({ ...resource, ...acl }, patternType)),
    );
  }
}
