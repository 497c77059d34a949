// The building blocks of the permission checks in required-permissions.ts. A check removes the unauthorized parts of a
// TCP client's request before the handler sees it, and adds an error for each such part to the response.

import type { MetadataCache } from '../../../engine/broker/api/log-services.ts';
import { type ErrorCode, errorNumber, show } from '../../../engine/common/errors.ts';
import { CLUSTER_RESOURCE, type Operation, type ResourceType } from '../../../engine/core/access/acl.ts';
import type { Permissions } from '../../../rpc/broker/permissions.ts';

/** A decoded request or response, or a struct within one. */
export type MessageBody = Readonly<Record<string, unknown>>;
/** An element of a list in a request: a struct, a resource name or a partition number. */
export type Part = MessageBody | string | number;
export type RequiredPermission = readonly [operation: Operation, type: ResourceType];
type NameOf<From> = (from: From, auth: AuthorizedRequest) => string | undefined;

export interface Check {
  /** The permissions that the check asks for. A test compares them with Kafka's documentation. */
  readonly required: readonly RequiredPermission[];
  /** Returns a response if the request must not reach its handler. */
  check(auth: AuthorizedRequest): MessageBody | undefined;
}

const errorCodes: { readonly [type in ResourceType]: ErrorCode } = {
  topic: 'TOPIC_AUTHORIZATION_FAILED',
  group: 'GROUP_AUTHORIZATION_FAILED',
  cluster: 'CLUSTER_AUTHORIZATION_FAILED',
  transactionalId: 'TRANSACTIONAL_ID_AUTHORIZATION_FAILED',
};

/** A request that is being authorized. Checks remove its unauthorized parts, and register changes to its response. */
export class AuthorizedRequest {
  readonly permissions: Permissions;
  readonly cluster: MetadataCache;
  readonly version: number;
  /** The request without its rejected parts. */
  request: MessageBody;
  readonly #changes: ((response: MessageBody) => MessageBody)[] = [];

  constructor(permissions: Permissions, cluster: MetadataCache, version: number, request: MessageBody) {
    this.permissions = permissions;
    this.cluster = cluster;
    this.version = version;
    this.request = request;
  }

  /**
   * Whether the client has at least one of these permissions on the resource `name`. For a permission on the cluster,
   * `name` is ignored.
   */
  allows(required: readonly RequiredPermission[], name: string): boolean {
    return required.some(([operation, type]) =>
      this.permissions.allows(operation, type, type === 'cluster' ? CLUSTER_RESOURCE : name),
    );
  }

  /** Returns the error for a rejected part, or for the whole request. */
  rejection(required: readonly RequiredPermission[], part: Part = {}, name = givenName(part)): MessageBody {
    const [operation, type] = required[required.length - 1];
    const what = type === 'cluster' || name === undefined ? `this ${type}` : `the ${type} ${show(name)}`;
    const errorMessage = `${this.permissions.principal} lacks the permission '${operation}' on ${what}.`;
    return { ...errorFor(part, errorCodes[type]), errorMessage };
  }

  /** Registers a change to the handler's response. */
  amend(change: (response: MessageBody) => MessageBody): void {
    this.#changes.push(change);
  }

  get isAmended(): boolean {
    return this.#changes.length > 0;
  }

  amended(response: MessageBody): MessageBody {
    return this.#changes.reduce((before, change) => change(before), response);
  }
}

/** The field that lists a topic's partitions has one of these names, depending on the API. */
const PARTITIONS = ['partitions', 'partitionData', 'partitionIndexes'];
const UNKNOWN = -1;

/**
 * Returns the response entry for a rejected part, in a form that suits every API. The entry has each value under all
 * the field names that any API uses for it. The encoder skips the fields that a response does not declare.
 */
function errorFor(part: Part, error: ErrorCode): MessageBody {
  const errorCode = errorNumber(error);
  if (typeof part === 'string')
    return { ...NO_VALUES, errorCode, key: part, groupId: part, transactionalId: part, name: part };
  if (typeof part === 'number')
    return {
      ...NO_VALUES,
      errorCode,
      partitionErrorCode: errorCode,
      partition: part,
      partitionIndex: part,
      partitionId: part,
      index: part,
    };
  const { name, topic, topicName, topicId, groupId, transactionalId, producerId } = part;
  const { resourceType, resourceName } = part;
  const list = PARTITIONS.map((field) => part[field]).find(Array.isArray) as Part[] | undefined;
  const partitions = list?.map((each) => errorFor(numberOf(each), error));
  const topics = (part.topics as Part[] | null | undefined)?.map((each) => errorFor(each, error));
  return {
    errorCode,
    ...{ name, topic, topicName, topicId, groupId, transactionalId, producerId },
    ...{ resourceType, resourceName },
    user: name,
    topics,
    partitions,
    partitionResponses: partitions,
    partitionResult: partitions,
    resultsByPartition: partitions,
  };
}

const NO_VALUES = {
  baseOffset: UNKNOWN,
  offset: UNKNOWN,
  endOffset: UNKNOWN,
  committedOffset: UNKNOWN,
  highWatermark: UNKNOWN,
  lowWatermark: UNKNOWN,
  leaderEpoch: UNKNOWN,
  nodeId: UNKNOWN,
  port: UNKNOWN,
};

function numberOf(partition: Part): Part {
  if (typeof partition !== 'object') return partition;
  return (partition.partitionIndex ?? partition.partition ?? partition.index) as number;
}

/**
 * Returns a check that rejects the whole request unless the client has one of the `required` permissions. `nameOf`
 * returns the name of the resource (by default the cluster), or undefined to skip the check.
 *
 * Some responses have no top-level error code. For those, `lists` names the lists of the request, and each of their
 * elements gets an error entry in the response's `responseField`.
 */
export function whole(
  required: readonly RequiredPermission[],
  nameOf: NameOf<MessageBody> = () => CLUSTER_RESOURCE,
  lists: readonly string[] = [],
  responseField = lists[0],
): Check {
  const check = (auth: AuthorizedRequest): MessageBody | undefined => {
    const { request } = auth;
    const name = nameOf(request, auth);
    if (name === undefined || auth.allows(required, name)) return undefined;
    const rejection = auth.rejection(required, {}, name);
    if (responseField === undefined) return rejection;
    const parts = lists.flatMap((list) => (request[list] as Part[] | null) ?? []);
    return { ...rejection, [responseField]: parts.map((part) => auth.rejection(required, part, name)) };
  };
  return { required, check };
}

/**
 * Returns the name that the request itself gives for a part, for use in an error message. A topic id is not resolved,
 * because an unauthorized client must not learn the topic's name.
 */
function givenName(part: Part): string | undefined {
  if (typeof part !== 'object') return String(part);
  return (part.name ?? part.topic ?? part.topicName ?? part.groupId ?? part.resourceName) as
    | string
    | undefined;
}

/**
 * Returns the topic name, group id or transactional id that a part refers to. Returns undefined for an unknown topic
 * id, which the handler will reject.
 */
export function nameOfPart(part: Part, { cluster }: Pick<AuthorizedRequest, 'cluster'>): string | undefined {
  if (typeof part !== 'object') return String(part);
  const name = part.name ?? part.topic ?? part.topicName;
  return typeof name === 'string' && name !== '' ? name : cluster.topicById(String(part.topicId))?.name;
}

/**
 * Returns a check that requires a permission for each element of the request's `list`. The handler gets only the
 * allowed elements. With `isAllOrNothing`, a single rejected element fails the whole request.
 */
export function each(
  required: readonly RequiredPermission[],
  list: string,
  responseField = list,
  nameOf: NameOf<Part> = nameOfPart,
  isAllOrNothing = false,
): Check {
  const check = (auth: AuthorizedRequest): MessageBody | undefined => {
    const parts = (auth.request[list] as Part[] | null) ?? [];
    const isAllowed = (part: Part): boolean => {
      const name = nameOf(part, auth);
      return name === undefined || auth.allows(required, name);
    };
    const allowed = parts.filter(isAllowed);
    if (allowed.length === parts.length) return undefined;
    // Use a set for the lookups, because a request may have tens of thousands of parts.
    const allowedSet = new Set(allowed);
    const rejections = parts
      .filter((part) => !allowedSet.has(part))
      .map((part) => auth.rejection(required, part));
    if (isAllOrNothing)
      return {
        [responseField]: [...rejections, ...allowed.map((part) => errorFor(part, 'OPERATION_NOT_ATTEMPTED'))],
      };
    // Do not call the handler with an empty list, which means "all" in some APIs.
    if (allowed.length === 0) return { [responseField]: rejections };
    auth.request = { ...auth.request, [list]: allowed };
    auth.amend((response) => ({
      ...response,
      [responseField]: [...listIn(response, responseField), ...rejections],
    }));
    return undefined;
  };
  return { required, check };
}

/** Returns a check that filters the response's `list`, keeping only the elements that the client may see. */
export function filterResponse(
  required: readonly RequiredPermission[],
  list: string,
  nameOf: (part: MessageBody) => string,
): Check {
  const check = (auth: AuthorizedRequest): undefined => {
    const isVisible = (part: MessageBody): boolean => auth.allows(required, nameOf(part));
    auth.amend((response) => ({ ...response, [list]: listIn(response, list).filter(isVisible) }));
  };
  return { required, check };
}

export function listIn(body: MessageBody, name: string): readonly MessageBody[] {
  return (body[name] as readonly MessageBody[] | null | undefined) ?? [];
}
