import { commonHandlers } from '../../../cluster/broker/handlers.ts';
import { consumerGroupHeartbeatHandler } from '../../../groups/broker/handlers.ts';
import { receiveJobs } from '../../../queue/protocol/queues.ts';
import type { RemoteContext, RequestHandler, RequestHandlers } from '../../../rpc/broker/context.ts';
import { Rights } from '../../../rpc/broker/rights.ts';
import type { Fields, Message, Partially } from '../../../rpc/protocol/schema/types.ts';
import { fetch } from '../../protocol/records.ts';
import {
  alterUserScramCredentialsHandler,
  createAclsHandler,
  deleteAclsHandler,
  describeAclsHandler,
  describeUserScramCredentialsHandler,
  saslAuthenticateHandler,
  saslHandshakeHandler,
} from './access.ts';
import {
  apiVersionsHandler,
  describeClusterHandler,
  describeLogDirsHandler,
  describeQuorumHandler,
  findCoordinatorHandler,
} from './cluster.ts';
import { fetchHandler } from './fetch-handler.ts';
import { metadataHandler } from './metadata.ts';
import {
  deleteRecordsHandler,
  describeProducersHandler,
  listOffsetsHandler,
  offsetForLeaderEpochHandler,
} from './offsets.ts';
import { produceHandler } from './produce-handler.ts';
import { authorize } from './required-rights.ts';
import {
  alterConfigsHandler,
  alterPartitionReassignmentsHandler,
  createPartitionsHandler,
  createTopicsHandler,
  deleteTopicsHandler,
  describeConfigsHandler,
  describeTopicPartitionsHandler,
  electLeadersHandler,
  incrementalAlterConfigsHandler,
  listPartitionReassignmentsHandler,
  rebalanceHandler,
} from './topics.ts';

/** The APIs whose responses contain records. */
const SENDS_RECORDS: ReadonlySet<number> = new Set([fetch.key, receiveJobs.key]);

/** The handlers for clients in other processes. They serve only what the client has the rights for. */
const handlers = new Map<number, RequestHandler>();
export const remoteHandlers: RequestHandlers = handlers;
const served: readonly RequestHandler[] = [
  ...commonHandlers.values(),
  produceHandler,
  fetchHandler,
  listOffsetsHandler,
  metadataHandler,
  findCoordinatorHandler,
  saslHandshakeHandler,
  apiVersionsHandler(handlers),
  createTopicsHandler,
  deleteTopicsHandler,
  deleteRecordsHandler,
  offsetForLeaderEpochHandler,
  describeAclsHandler,
  createAclsHandler,
  deleteAclsHandler,
  describeConfigsHandler,
  alterConfigsHandler,
  describeLogDirsHandler,
  saslAuthenticateHandler,
  createPartitionsHandler,
  electLeadersHandler,
  incrementalAlterConfigsHandler,
  alterPartitionReassignmentsHandler,
  listPartitionReassignmentsHandler,
  describeUserScramCredentialsHandler,
  alterUserScramCredentialsHandler,
  describeQuorumHandler,
  describeClusterHandler,
  describeProducersHandler,
  consumerGroupHeartbeatHandler,
  describeTopicPartitionsHandler,
  rebalanceHandler,
];
for (const each of served) handlers.set(each.api.key, withRights(each));

/** Passes on only those parts of a request that the client has the rights for. */
function withRights(handler: RequestHandler): RequestHandler {
  const { key, name } = handler.api;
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
      const now = hasChanged && SENDS_RECORDS.has(key) ? ask() : undefined;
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
