// The console without a transport. It has one URL, and ignores its path, so it works wherever it is mounted: views
// are in the fragment, and calls in the query.

import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { isPlainObject, messageOfThrown, TidemarkError } from '../engine/common/errors.ts';
import type { Queue } from '../queue/client/queue.ts';
import { type CallError, hasRole, type Overview, type Role } from './calls.ts';
import { ClusterApi, type ClusterApiOptions } from './cluster-api.ts';
import { crossSiteMessage } from './guard.ts';
import { type Handlers, parseJson } from './handlers.ts';
import { loadPage } from './page.ts';
import { QueueApi } from './queue-api.ts';
import type { ConsoleClient } from './served-cluster.ts';
import { givenQueues, queuesOf } from './sources.ts';
import { type ConsoleRequest, type ConsoleResponse, json, text } from './transport.ts';

/** Smaller responses fit into a few packets anyway. */
const MIN_COMPRESSED_BYTES = 8_000;

const STATUS_OF_CODE: Readonly<Record<string, number>> = {
  INVALID_ARGUMENT: 400,
  UNKNOWN_TOPIC_OR_PARTITION: 404,
  MESSAGE_TOO_LARGE: 413,
};

type AnyHandler = Handlers<{ any: [object, unknown] }>['any'];

export class ConsoleApp {
  readonly handlers: ReadonlyMap<string, AnyHandler>;
  readonly #page = loadPage();
  readonly #queues: QueueApi;
  readonly #cluster: ClusterApi | undefined;

  constructor(source: readonly Queue[] | ConsoleClient, options: ClusterApiOptions) {
    const isClient = 'admin' in source;
    const queues = isClient ? queuesOf(source) : givenQueues(source);
    this.#queues = new QueueApi(queues);
    this.#cluster = isClient ? new ClusterApi(source, queues, options) : undefined;
    this.handlers = new Map(
      Object.entries({ ...this.#queues.handlers, ...this.#cluster?.handlers }) as [string, AnyHandler][],
    );
  }

  /** Without a role, the request is refused. */
  async handle(request: ConsoleRequest, role: Role | undefined): Promise<ConsoleResponse> {
    const response = await this.#route(request, role).catch(failed);
    const { body, headers } = response;
    if (body.length < MIN_COMPRESSED_BYTES || !request.takesGzip) return response;
    return {
      ...response,
      body: await promisify(gzip)(body),
      headers: { ...headers, 'content-encoding': 'gzip' },
    };
  }

  async close(): Promise<void> {
    this.#cluster?.close();
    await this.#queues.close();
  }

  async #route(request: ConsoleRequest, role: Role | undefined): Promise<ConsoleResponse> {
    const { method, query } = request;
    const isReading = method === 'GET' || method === 'HEAD';
    const crossSite = crossSiteMessage(request);
    if (crossSite !== undefined) return refusal(403, 'FORBIDDEN', crossSite);
    if (role === undefined) return text(403, 'You have no access to this console.');
    if (!isReading && method !== 'POST')
      return refusal(405, 'INVALID_ARGUMENT', 'The console takes only GET, HEAD and POST.');
    const name = query.get('call');
    if (name === null)
      return isReading ? this.#page.response : text(405, 'A request that changes something needs ?call=.');
    if (name === 'overview') return json(200, await this.#overview(role));
    const handler = this.handlers.get(name);
    if (handler === undefined) return refusal(404, 'UNSUPPORTED', 'This console has no such call.');
    if (!hasRole(role, handler.role))
      return refusal(403, 'FORBIDDEN', `This needs the role '${handler.role}', and yours is '${role}'.`);
    if (handler.role !== 'view' && method !== 'POST')
      return refusal(405, 'INVALID_ARGUMENT', 'A change needs a POST request.');
    const given = parseJson(isReading ? (query.get('with') ?? '{}') : await request.body());
    if (!isPlainObject(given))
      return refusal(400, 'INVALID_ARGUMENT', 'The arguments of a call must be an object.');
    return json(200, await handler.run(given));
  }

  async #overview(role: Role): Promise<Overview> {
    const [{ queues, problems }, others = []] = await Promise.all([
      this.#queues.overview(),
      this.#cluster?.problems(),
    ]);
    return {
      role,
      version: this.#page.version,
      queues,
      hasCluster: this.#cluster !== undefined,
      problems: [...problems, ...others],
    };
  }
}

export function refusal(status: number, code: string, message: string): ConsoleResponse {
  return json(status, { code, message } satisfies CallError);
}

export function failed(error: unknown): ConsoleResponse {
  if (!(error instanceof TidemarkError)) return refusal(500, 'UNKNOWN_SERVER_ERROR', messageOfThrown(error));
  const { code, message, retriable } = error;
  return refusal(STATUS_OF_CODE[code] ?? (retriable ? 503 : 409), code, message);
}
