// Serves all requests in Kafka's protocol, whether they come from local clients, other brokers or TCP clients.

import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import { type ErrorCode, errorNumber, TidemarkError } from '../../engine/common/errors.ts';
import { coordinatorPartition } from '../../engine/core/coordinator-partition.ts';
import type { SliceScheduler } from '../../engine/platform/slice-scheduler.ts';
import type { TopicInfo } from '../../engine/shared/client-messages.ts';
import { MAX_NAME_LENGTH } from '../limits.ts';
import {
  type Api,
  type MessageOf,
  requestHeader,
  requestHeaderVersion,
  responseHeader,
  responseHeaderVersion,
} from '../protocol/schema/message.ts';
import { MalformedMessageError, Reader } from '../protocol/schema/reader.ts';
import type { Fields, Message, Partially } from '../protocol/schema/types.ts';
import { ResponseWriter } from '../protocol/schema/writer.ts';
import type { RemoteClient, RequestClient, RequestContext, RequestHandlers } from './context.ts';
import { serveSlices, slicesOf, withoutDuplicates } from './request-parts.ts';

export interface Services {
  readonly handlers: RequestHandlers;
  readonly broker: BrokerServices;
  readonly scheduler: SliceScheduler;
}

const localWriter = new ResponseWriter(false);

/**
 * Decodes a request, which starts with its header, and calls its handler. Returns how many bytes were decompressed
 * during this call. Throws a MalformedMessageError if the request is invalid and no response can report that.
 *
 * Calls `respond` at most once, synchronously or later, with the buffers that make up the response. The array is empty
 * if the client expects no response. For a TCP client, the response starts with its length. For other clients, the
 * buffers are valid only until `respond` returns.
 *
 * The caller may reuse the memory of a Produce request once this function returns. The memory of any other request must
 * never change.
 */
export function serveRequest(
  request: Buffer,
  services: Services,
  client: RequestClient | RemoteClient,
  respond: (pieces: readonly Buffer[]) => void,
): number {
  const remote = 'cluster' in client ? client : undefined;
  const start = new Reader(request);
  const key = start.int16();
  const version = start.int16();
  const correlationId = start.int32();
  const { broker } = services;
  const handler = services.handlers.get(key);
  if (handler === undefined)
    throw new MalformedMessageError(`It sent a request with the API key ${key}, which is not served.`);
  const { api, minVersion, maxVersion } = handler;
  const limits = remote?.admit(api);
  const reader = new Reader(request, limits?.maxElements);

  const stopTiming = broker.metrics.requests.startTimer(api.name);
  let state: 'open' | 'failed' | 'responded' = 'open';
  const sendResponse = (response: Partially<Message<Fields>>, responseVersion = version): void => {
    if (state === 'responded') return;
    let pieces: readonly Buffer[];
    try {
      const writer = remote === undefined ? localWriter.reset() : new ResponseWriter();
      responseHeader.write(writer, { correlationId }, responseHeaderVersion(api, responseVersion));
      api.response.write(writer, response, responseVersion);
      pieces = writer.finish();
    } catch (error) {
      onError(error);
      return;
    }
    state = 'responded';
    respond(pieces);
    stopTiming();
  };
  // An exception fails only this request: the client gets an error, and the broker continues. If the response has no
  // field for an error, a TCP client loses its connection instead.
  const onError = (error: unknown): void => {
    // The cluster is closing. Its client learns that from the end of the connection, and may retry with the next host.
    if (error instanceof TidemarkError && error.code === 'CLOSED') return;
    broker.handleRequestError(api.name, error);
    if (state !== 'open') return;
    state = 'failed';
    try {
      sendResponse(errorResponse(api, version, 'UNKNOWN_SERVER_ERROR', 'The broker has failed to serve it.'));
    } catch {
      client.end();
    }
  };
  if (version < minVersion || version > maxVersion) {
    const message = `It sent ${api.name} in version ${version}, and versions ${minVersion} to ${maxVersion} are served.`;
    if (handler.unsupported !== undefined) sendResponse(handler.unsupported(), 0);
    else sendResponse(errorResponse(api, version, 'UNSUPPORTED', message));
    return 0;
  }
  let head: MessageOf<typeof requestHeader>;
  let body: Message<Fields>;
  try {
    if (limits !== undefined && request.length > limits.maxBytes)
      throw new MalformedMessageError(
        `It has ${request.length} bytes, and without records ${limits.maxBytes} are allowed.`,
      );
    head = requestHeader.read(reader, requestHeaderVersion(api, version));
    body = withoutDuplicates(api.name, api.request.read(reader, version));
    if (remote !== undefined) requireShortNames(body);
  } catch (error) {
    if (!(error instanceof MalformedMessageError)) throw error;
    const message = `It sent a malformed request for ${api.name} in version ${version}. ${error.message}`;
    sendResponse(errorResponse(api, version, 'INVALID_ARGUMENT', message));
    return 0;
  }

  const clientId = head.clientId ?? '';
  const decompressed = { bytes: 0 };
  // Build the context as one object literal. On Node.js 20, a spread takes a microsecond for each field that it adds.
  const context: RequestContext = {
    version,
    clientId,
    client,
    permissions: undefined,
    broker,
    nowMs: () => broker.steadyClock.nowMs(),
    cluster: remote?.cluster,
    partitionFor: (topic, name) =>
      client.coordinatorPartition ?? partitionOf(name, remote?.cluster.topics.get(topic)),
    decompressed,
    onError,
    skipResponse: () => {
      respond([]);
      stopTiming();
    },
  };
  const slices = slicesOf(api.name, body, reader.elements);
  if (slices === undefined)
    try {
      handler.handle(context, body, sendResponse);
    } catch (error) {
      onError(error);
    }
  else serveSlices(handler, context, slices, services.scheduler).then(sendResponse).catch(onError);
  return decompressed.bytes;
}

/** Returns the id of the partition that stores a group or a transactional id, or -1 if there is none. */
function partitionOf(name: string, topic: TopicInfo | undefined): number {
  return topic === undefined ? -1 : topic.partitions[coordinatorPartition(name, topic.partitions.length)].id;
}

/** The lists in which requests name topics with their partitions. Handlers copy a topic's name for each partition. */
const TOPIC_LISTS = ['topics', 'forgottenTopicsData', 'topicPartitions', 'v3AndBelowTopics', 'transactions'];
const ID_FIELDS = ['groupId', 'memberId', 'transactionalId'];
const TOPIC_FIELDS = ['name', 'topic'];

/** Limits the ids of a request, and the name of each topic that comes with `partitions`. */
function requireShortNames(body: Message<Fields>): void {
  for (const list of TOPIC_LISTS)
    for (const part of (body[list] as Message<Fields>[] | null | undefined) ?? []) requireShortNames(part);
  for (const field of body.partitions === undefined ? ID_FIELDS : TOPIC_FIELDS) {
    const { length = 0 } = (body[field] as string | null | undefined) ?? '';
    if (length > MAX_NAME_LENGTH)
      throw new MalformedMessageError(
        `Its ${field} has ${length} characters, and ${MAX_NAME_LENGTH} are allowed.`,
      );
  }
}

/** Returns a response that contains only an error. Throws if the version is unknown, or has no top-level error code. */
function errorResponse(
  api: Api,
  version: number,
  error: ErrorCode,
  message: string,
): Partially<Message<Fields>> {
  const field = api.response.fields.errorCode;
  const from = Math.max(api.minVersion, field?.from ?? 0);
  const to = Math.min(api.maxVersion, field?.to ?? api.maxVersion);
  if (field !== undefined && version >= from && version <= to) return { errorCode: errorNumber(error) };
  throw new MalformedMessageError(message);
}
