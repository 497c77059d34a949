import type { MetadataCache } from '../../engine/broker/api/log-services.ts';
import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import type { InFlight } from '../../engine/common/in-flight.ts';
import type { Api } from '../protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../protocol/schema/types.ts';
import type { Permissions } from './permissions.ts';

/** The sender of a request: a thread of this process, another broker, or a client in another process. */
export interface RequestClient {
  readonly clientHost: string;
  /**
   * Functions that cancel the client's waiting requests, such as long polls. They are called when its
   * connection closes.
   */
  readonly waits: InFlight<() => void>;
  /**
   * The id of the internal topic's partition that stores the request's group or transactional id, or -1 if the request
   * has neither. Undefined for TCP clients, for which the broker looks up the partition.
   */
  readonly coordinatorPartition?: number;
  /**
   * Reports an error that no response can carry, for example to a client that expects no response. A TCP client loses
   * its connection. For any other client, only this request fails.
   */
  end(): void;
}

export interface RequestLimits {
  readonly maxBytes: number;
  /** The maximum number of elements in all arrays of a request together. */
  readonly maxElements: number;
}

/** A client that is connected to the broker's Kafka port over TCP. */
export interface RemoteClient extends RequestClient {
  readonly cluster: MetadataCache;
  /**
   * The client's identity: 'User:alice', 'User:CN=alice' from a certificate, or 'User:ANONYMOUS' without a
   * login.
   */
  readonly principal: string;
  /**
   * Returns the size limits for a request of this API. Throws a MalformedMessageError if the client
   * has to log in first.
   */
  admit(api: Api): RequestLimits;
  /** Serves no further requests of this client for `delayMs`. */
  mute(delayMs: number): void;
}

/** What a handler gets besides the body of the request. */
export interface RequestContext {
  readonly version: number;
  readonly clientId: string;
  readonly client: RequestClient;
  /** The client's permissions, or undefined if it may do everything. */
  permissions: Permissions | undefined;
  readonly broker: BrokerServices;
  /** Returns the broker's monotonic time. */
  nowMs(): number;
  /** The cluster metadata. It is only set for TCP clients, because the requests of other clients seldom need it. */
  readonly cluster: MetadataCache | undefined;
  /**
   * Returns the id of the partition of the internal `topic` that stores `key`, a group or transactional id. Returns -1
   * if there is no such partition.
   */
  partitionFor(topic: string, key: string): number;
  /** Counts the work spent on decompressing this request's batches so far, in bytes of output. */
  readonly decompressed: { bytes: number };
  /** Reports an exception that was thrown after the handler returned. */
  onError(error: unknown): void;
  /** Finishes the request without a response, for clients that expect none. */
  skipResponse(): void;
}

/** The context of handlers that serve only TCP clients. */
export interface RemoteContext extends RequestContext {
  readonly client: RemoteClient;
  readonly cluster: MetadataCache;
}

export interface RequestHandler<
  Context extends RequestContext = RequestContext,
  Q extends Fields = Fields,
  A extends Fields = Fields,
> {
  readonly api: Api<Q, A>;
  readonly minVersion: number;
  readonly maxVersion: number;
  /**
   * Serves a request. Calls `respond` at most once, synchronously or later. If the client expects no response, calls
   * `context.skipResponse()` instead.
   */
  handle(context: Context, request: Message<Q>, respond: (response: Partially<Message<A>>) => void): void;
  /**
   * Returns the response to a request in an unsupported version. The response is encoded in version 0, which every
   * client can read. Without this function, the client gets only an error code, or is disconnected.
   */
  readonly unsupported?: () => Partially<Message<A>>;
}

/** The handlers of the APIs that a client may use, by API key. */
export type RequestHandlers = ReadonlyMap<number, RequestHandler>;

/**
 * Creates a handler. `handle` may take a RemoteContext only if the handler is registered in remote-handlers.ts and
 * nowhere else. The compiler does not check this.
 */
export function handler<Q extends Fields, A extends Fields, Context extends RequestContext = RequestContext>(
  api: Api<Q, A>,
  handle: RequestHandler<Context, Q, A>['handle'],
  maxVersion = api.maxVersion,
  minVersion = api.minVersion,
): RequestHandler {
  return { api, minVersion, maxVersion, handle } as unknown as RequestHandler;
}

/** Creates a handler from an async function, such as one that has to call the main thread. */
export function asyncHandler<Q extends Fields, A extends Fields, Context extends RequestContext>(
  api: Api<Q, A>,
  serve: (context: Context, request: Message<Q>) => Promise<Partially<Message<A>>>,
  maxVersion = api.maxVersion,
): RequestHandler {
  const handle: RequestHandler<Context, Q, A>['handle'] = (context, request, sendResponse) => {
    serve(context, request).then(sendResponse).catch(context.onError);
  };
  return handler(api, handle, maxVersion);
}
