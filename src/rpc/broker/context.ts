import type { MetadataCache } from '../../engine/broker/api/log-services.ts';
import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import type { InFlight } from '../../engine/common/in-flight.ts';
import type { Api } from '../protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../protocol/schema/types.ts';
import type { Permissions } from './permissions.ts';

/** The sender of a request: a thread of this process, another broker, or a client in another process. */
export interface RequestClient {
  readonly clientHost: string;
  /** Functions that cancel the client's long polls. They are called when its connection closes. */
  readonly waits: InFlight<() => void>;
  /**
   * The partition of the internal topic that stores the group or transactional id of the request, or -1 if it
   * has neither. Undefined if the broker has to find the partition.
   */
  readonly coordinatorPartition?: number;
  /** Closes the connection. This is the only way to report an error to a client that expects no response. */
  end(): void;
}

export interface RequestLimits {
  readonly maxBytes: number;
  /** Counts the elements of all lists together. */
  readonly maxElements: number;
}

/** A client in another process. */
export interface RemoteClient extends RequestClient {
  readonly cluster: MetadataCache;
  /**
   * The client's identity: 'User:alice', 'User:CN=alice' from a certificate, or 'User:ANONYMOUS' without a
   * login.
   */
  readonly principal: string;
  /**
   * Returns the limits for a request of this API. Throws a MalformedMessageError if the client has to log in
   * first.
   */
  admit(api: Api): RequestLimits;
  /** Stops reading requests from this client for `delayMs`. */
  mute(delayMs: number): void;
}

/** What a handler gets besides the body of the request. */
export interface RequestContext {
  readonly version: number;
  readonly clientId: string;
  readonly client: RequestClient;
  /** Undefined if the client may do everything. */
  permissions: Permissions | undefined;
  readonly broker: BrokerServices;
  /** Returns the broker's monotonic time. */
  nowMs(): number;
  /** The cluster metadata. Undefined for clients in this process, whose requests seldom need it. */
  readonly cluster: MetadataCache | undefined;
  /** Returns the id of the partition of an internal topic that stores `key`, or -1 if there is none. */
  partitionFor(topic: string, key: string): number;
  /** The number of bytes in this request's batches after decompression. */
  readonly decompressed: { bytes: number };
  /** Reports an exception that was thrown after the handler returned. */
  onError(error: unknown): void;
  /** Finishes the request without a response, for clients that expect none. */
  skipResponse(): void;
}

/** The context of handlers that serve only clients in other processes. */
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
  /** Calls `respond` once, synchronously or later. */
  handle(context: Context, request: Message<Q>, respond: (response: Partially<Message<A>>) => void): void;
  /**
   * Returns the response to a request in an unsupported version. It is sent in version 0, which every client
   * can read. Without this function, the client gets only an error.
   */
  readonly unsupported?: () => Partially<Message<A>>;
}

/** The handlers of the APIs that a client may use, by API key. */
export type RequestHandlers = ReadonlyMap<number, RequestHandler>;

/** Creates a handler. Only the handlers in remote-handlers.ts can rely on a RemoteContext. */
export function handler<Q extends Fields, A extends Fields, Context extends RequestContext = RequestContext>(
  api: Api<Q, A>,
  handle: RequestHandler<Context, Q, A>['handle'],
  maxVersion = api.maxVersion,
  minVersion = api.minVersion,
): RequestHandler {
  return { api, minVersion, maxVersion, handle } as unknown as RequestHandler;
}

/** Creates a handler for requests that may have to call the main thread. */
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
