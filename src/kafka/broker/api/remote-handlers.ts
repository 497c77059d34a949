import type { GroupCoordinator } from '../../../groups/broker/group-coordinator.ts';
import { consumerGroupHeartbeatHandler } from '../../../groups/broker/handlers.ts';
import type { RemoteContext, RequestHandler, RequestHandlers } from '../../../rpc/broker/context.ts';
import type { Services } from '../../../rpc/broker/requests.ts';
import { Rights } from '../../../rpc/broker/rights.ts';
import type { Fields, Message, Partially } from '../../../rpc/protocol/schema/types.ts';
import type { TransactionCoordinator } from '../../../transactions/broker/transaction-coordinator.ts';
import { accessHandlers } from './access.ts';
import { apiVersionsHandler, clusterHandlers } from './cluster.ts';
import { fetchHandler } from './fetch-handler.ts';
import { metadataHandler } from './metadata.ts';
import { partitionHandlers } from './offsets.ts';
import { produceHandler } from './produce-handler.ts';
import { authorize } from './required-rights.ts';
import { topicHandlers } from './topics.ts';

/** The APIs whose responses contain records. */
const SENDS_RECORDS: ReadonlySet<string> = new Set(['Fetch', 'ReceiveJobs']);

/** What the listener shares with the clients in this process. */
export interface SharedServices extends Services {
  readonly groups: GroupCoordinator;
  readonly transactions: TransactionCoordinator;
}

/** Returns the handlers for clients over TCP. They serve only what the client is authorized for. */
export function remoteHandlers({ handlers: common, groups, transactions }: SharedServices): RequestHandlers {
  const handlers = new Map<number, RequestHandler>();
  const served = [
    ...common.values(),
    consumerGroupHeartbeatHandler(groups),
    produceHandler(transactions),
    fetchHandler,
    metadataHandler,
    apiVersionsHandler(handlers),
    ...accessHandlers,
    ...clusterHandlers,
    ...partitionHandlers,
    ...topicHandlers,
  ];
  for (const each of served) handlers.set(each.api.key, withRights(each));
  return handlers;
}

/** Passes on only those parts of a request that the client has the rights for. */
function withRights(handler: RequestHandler): RequestHandler {
  const { name } = handler.api;
  const handle: RequestHandler['handle'] = (context, body, respond) => {
    const { client, cluster, version } = context as RemoteContext;
    const { authorizer } = cluster;
    const ask = () => {
      const rights = new Rights(cluster, client.principal, client.clientHost);
      return { rights, ...authorize(name, version, body, { rights, cluster }) };
    };
    // The client may have lost a right while its request waited for records.
    const answer = (response: Partially<Message<Fields>>): void => {
      const hasChanged = cluster.authorizer !== authorizer && !cluster.authorizer.isOpen;
      const now = hasChanged && SENDS_RECORDS.has(name) ? ask() : undefined;
      const refused = now?.isRestricted === true ? (now.response ?? now.amend({ responses: [] })) : {};
      const isRefused = now?.response !== undefined || ((refused.responses as unknown[]) ?? []).length > 0;
      respond(isRefused ? refused : response);
    };
    if (authorizer.isOpen) {
      handler.handle(context, body, answer);
      return;
    }
    const { rights, request, response, isRestricted, amend } = ask();
    if (isRestricted && body.acks === 0) {
      // The producer expects no answer, so only the end of the connection tells it about the refusal.
      context.skipAnswer();
      client.end();
    } else if (response !== undefined) answer(response);
    else {
      context.rights = rights;
      handler.handle(context, request as Message<Fields>, (answered) => answer(amend(answered)));
    }
  };
  return { ...handler, handle };
}
