import type { GroupCoordinator } from '../../../groups/broker/group-coordinator.ts';
import { consumerGroupHeartbeatHandler } from '../../../groups/broker/handlers.ts';
import type { RemoteContext, RequestHandler, RequestHandlers } from '../../../rpc/broker/context.ts';
import { Permissions } from '../../../rpc/broker/permissions.ts';
import type { Services } from '../../../rpc/broker/requests.ts';
import type { Fields, Message, Partially } from '../../../rpc/protocol/schema/types.ts';
import type { TransactionCoordinator } from '../../../transactions/broker/transaction-coordinator.ts';
import { accessHandlers } from './access.ts';
import { listIn, type MessageBody } from './authorization.ts';
import type { BatchChecks } from './batch-checks.ts';
import { apiVersionsHandler, clusterHandlers } from './cluster.ts';
import { fetchHandler } from './fetch-handler.ts';
import { metadataHandler } from './metadata.ts';
import { partitionHandlers } from './offsets.ts';
import { produceHandler } from './produce-handler.ts';
import { type AuthorizationResult, authorize } from './required-permissions.ts';
import { topicHandlers } from './topics.ts';

/** The APIs whose responses contain records. */
const SENDS_RECORDS: ReadonlySet<string> = new Set(['Fetch', 'PollJobs', 'WatchJobs']);

/** The handlers and coordinators that serve both TCP clients and local clients. */
export interface SharedServices extends Services {
  readonly groups: GroupCoordinator;
  readonly transactions: TransactionCoordinator;
}

/** Returns the handlers for TCP clients, each behind an authorization check. */
export function remoteHandlers(
  { handlers: common, groups, transactions }: SharedServices,
  checks: BatchChecks,
): RequestHandlers {
  const handlers = new Map<number, RequestHandler>();
  const served = [
    ...common.values(),
    consumerGroupHeartbeatHandler(groups),
    produceHandler(transactions, checks),
    fetchHandler,
    metadataHandler,
    apiVersionsHandler(handlers),
    ...accessHandlers,
    ...clusterHandlers,
    ...partitionHandlers,
    ...topicHandlers,
  ];
  for (const each of served) handlers.set(each.api.key, withAuthorization(each));
  return handlers;
}

/** Wraps a handler, so that the permission checks of its API apply to its requests and responses. */
function withAuthorization(handler: RequestHandler): RequestHandler {
  const { name } = handler.api;
  const handle: RequestHandler['handle'] = (context, body, respond) => {
    const { client, cluster, version } = context as RemoteContext;
    const { authorizer } = cluster;
    const runChecks = () => {
      const permissions = new Permissions(cluster, client.principal, client.clientHost);
      return { permissions, ...authorize(name, version, body, { permissions, cluster }) };
    };
    // Authorize again if the ACLs changed while the request waited for records: the client may have lost a permission.
    const respondIfAllowed = (response: Partially<Message<Fields>>): void => {
      const hasChanged = cluster.authorizer !== authorizer && !cluster.authorizer.isOpen;
      const rejection = hasChanged && SENDS_RECORDS.has(name) ? rejectionOf(runChecks()) : undefined;
      respond(rejection ?? response);
    };
    if (authorizer.isOpen) {
      handler.handle(context, body, respondIfAllowed);
      return;
    }
    const { permissions, request, response, isRestricted, amend } = runChecks();
    if (isRestricted && body.acks === 0) {
      // The producer expects no response, so only a disconnect tells it about the rejection.
      context.skipResponse();
      client.end();
    } else if (response !== undefined) respondIfAllowed(response);
    else {
      context.permissions = permissions;
      handler.handle(context, request as Message<Fields>, (result) => respondIfAllowed(amend(result)));
    }
  };
  return { ...handler, handle };
}

/** Returns a response with only the errors of the rejected parts, or undefined if the whole request is allowed. */
function rejectionOf({ response, amend }: AuthorizationResult): MessageBody | undefined {
  if (response !== undefined) return response;
  const rejected = amend({ responses: [] });
  return listIn(rejected, 'responses').length > 0 ? rejected : undefined;
}
