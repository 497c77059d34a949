// Authorizes the requests of clients in other processes. This is the only place that decides which of them
// reach a handler. It removes the parts that the client has no right to, and adds their errors to the
// response, so handlers need no checks of their own.

import type { MetadataCache } from '../../../engine/broker/api/handler-host.ts';
import { type ErrorCode, errorNumber, show } from '../../../engine/common/errors.ts';
import { CLUSTER_RESOURCE, type Operation, type ResourceType } from '../../../engine/core/access/acl.ts';
import type { Rights } from '../../../rpc/broker/rights.ts';

/** A decoded request or response, or a struct within one. */
export type Body = Readonly<Record<string, unknown>>;
/** An element of a list in a request: a struct, the name of a resource, or the number of a partition. */
export type Part = Body | string | number;
export type Need = readonly [operation: Operation, type: ResourceType];
type NameOf<From> = (from: From, passage: Passage) => string | undefined;

/** An authorization check that an API requires. */
export interface Check {
  /** The rights that pass the check. The client needs only one of them. */
  readonly needs: readonly Need[];
  /** Returns a response if the request must not reach its handler. */
  check(passage: Passage): Body | undefined;
}

const failures: { readonly [type in ResourceType]: ErrorCode } = {
  topic: 'TOPIC_AUTHORIZATION_FAILED',
  group: 'GROUP_AUTHORIZATION_FAILED',
  cluster: 'CLUSTER_AUTHORIZATION_FAILED',
  transactionalId: 'TRANSACTIONAL_ID_AUTHORIZATION_FAILED',
};

/** A request on its way to its handler, with the changes that its response needs. */
export class Passage {
  readonly rights: Rights;
  readonly cluster: MetadataCache;
  readonly version: number;
  /** The request without the parts that were refused. */
  request: Body;
  readonly #changes: ((response: Body) => Body)[] = [];

  constructor(rights: Rights, cluster: MetadataCache, version: number, request: Body) {
    this.rights = rights;
    this.cluster = cluster;
    this.version = version;
    this.request = request;
  }

  /** Returns whether the client has one of these rights. Rights on the cluster ignore the name. */
  may(needs: readonly Need[], name: string): boolean {
    return needs.some(([operation, type]) =>
      this.rights.may(operation, type, type === 'cluster' ? CLUSTER_RESOURCE : name),
    );
  }

  /** Returns the error for a refused part, or for the whole request. */
  refusal(needs: readonly Need[], part: Part = {}, name = givenName(part)): Body {
    const [operation, type] = needs[needs.length - 1];
    const what = type === 'cluster' || name === undefined ? `this ${type}` : `the ${type} ${show(name)}`;
    const errorMessage = `${this.rights.principal} lacks the right '${operation}' on ${what}.`;
    return { ...refused(part, failures[type]), errorMessage };
  }

  /** Adds a change to make to the handler's response. */
  amend(change: (response: Body) => Body): void {
    this.#changes.push(change);
  }

  get isAmended(): boolean {
    return this.#changes.length > 0;
  }

  amended(response: Body): Body {
    return this.#changes.reduce((before, change) => change(before), response);
  }
}

/** The fields in which requests list the partitions of a topic. Their name depends on the API. */
const PARTITIONS = ['partitions', 'partitionData', 'partitionIndexes'];
const NOTHING = -1;

/**
 * Returns the error for a refused part, in a form that suits every API. Responses name parts as requests do,
 * and the encoder skips fields that a response does not have.
 */
function refused(part: Part, error: ErrorCode): Body {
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
  const partitions = list?.map((each) => refused(numberOf(each), error));
  const topics = (part.topics as Part[] | null | undefined)?.map((each) => refused(each, error));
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
  baseOffset: NOTHING,
  offset: NOTHING,
  endOffset: NOTHING,
  committedOffset: NOTHING,
  highWatermark: NOTHING,
  lowWatermark: NOTHING,
  leaderEpoch: NOTHING,
  nodeId: NOTHING,
  port: NOTHING,
};

function numberOf(partition: Part): Part {
  if (typeof partition !== 'object') return partition;
  return (partition.partitionIndex ?? partition.partition ?? partition.index) as number;
}

/**
 * Requires a right for the whole request: on the cluster, or on the resource that `nameOf` returns. Some
 * responses have no error field of their own. They report the error for each element of `lists`, in the field
 * `answers`.
 */
export function whole(
  needs: readonly Need[],
  nameOf: NameOf<Body> = () => CLUSTER_RESOURCE,
  lists: readonly string[] = [],
  answers = lists[0],
): Check {
  const check = (passage: Passage): Body | undefined => {
    const { request } = passage;
    const name = nameOf(request, passage);
    if (name === undefined || passage.may(needs, name)) return undefined;
    const refusal = passage.refusal(needs, {}, name);
    if (answers === undefined) return refusal;
    const parts = lists.flatMap((list) => (request[list] as Part[] | null) ?? []);
    return { ...refusal, [answers]: parts.map((part) => passage.refusal(needs, part, name)) };
  };
  return { needs, check };
}

/** Returns the name in a request. A client that gives the id of a topic must not learn its name. */
function givenName(part: Part): string | undefined {
  if (typeof part !== 'object') return String(part);
  return (part.name ?? part.topic ?? part.topicName ?? part.groupId ?? part.resourceName) as
    | string
    | undefined;
}

/**
 * Returns the topic, group or id that a part names, or undefined for an unknown topic id, which the handler
 * refuses.
 */
export function nameOfPart(part: Part, { cluster }: Pick<Passage, 'cluster'>): string | undefined {
  if (typeof part !== 'object') return String(part);
  const name = part.name ?? part.topic ?? part.topicName ?? part.groupId;
  return typeof name === 'string' && name !== '' ? name : cluster.topicById(String(part.topicId))?.name;
}

/**
 * Requires a right for each element of a list. The handler gets only the allowed elements. With
 * `isAllOrNothing`, it gets none if one is refused.
 */
export function each(
  needs: readonly Need[],
  list: string,
  answers = list,
  nameOf: NameOf<Part> = nameOfPart,
  isAllOrNothing = false,
): Check {
  const check = (passage: Passage): Body | undefined => {
    const parts = (passage.request[list] as Part[] | null) ?? [];
    const isAllowed = (part: Part): boolean => {
      const name = nameOf(part, passage);
      return name === undefined || passage.may(needs, name);
    };
    const allowed = parts.filter(isAllowed);
    if (allowed.length === parts.length) return undefined;
    // A set is fast enough for the ten thousands of parts that a request may have.
    const known = new Set(allowed);
    const refusals = parts.filter((part) => !known.has(part)).map((part) => passage.refusal(needs, part));
    if (isAllOrNothing)
      return { [answers]: [...refusals, ...allowed.map((part) => refused(part, 'OPERATION_NOT_ATTEMPTED'))] };
    // The handler must not get an empty list, which might mean everything.
    if (allowed.length === 0) return { [answers]: refusals };
    passage.request = { ...passage.request, [list]: allowed };
    passage.amend((response) => ({ ...response, [answers]: [...listIn(response, answers), ...refusals] }));
    return undefined;
  };
  return { needs, check };
}

/** Removes what the client may not see from a list in the response. */
export function shown(needs: readonly Need[], list: string, nameOf: (part: Body) => string): Check {
  const check = (passage: Passage): undefined => {
    const isShown = (part: Body): boolean => passage.may(needs, nameOf(part));
    passage.amend((response) => ({ ...response, [list]: listIn(response, list).filter(isShown) }));
  };
  return { needs, check };
}

export function listIn(body: Body, name: string): readonly Body[] {
  return (body[name] as readonly Body[] | null | undefined) ?? [];
}
