// The console's request handling, independent of any HTTP framework. The console ignores the path of its URL, so it
// works wherever it is mounted. The URL's fragment selects a view, and the query string selects a call.

import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import type { Client } from '../cluster/client/client.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { Redact } from '../cluster/http-options.ts';
import { hasRole, type Role } from '../cluster/http-roles.ts';
import { isPlainObject, messageOfThrown, TidemarkError } from '../engine/common/errors.ts';
import { type Logger, log } from '../engine/common/observers.ts';
import { epochMs } from '../engine/platform/clock.ts';
import { findProblems } from '../monitor/problems.ts';
import type { Queue } from '../queue/client/queue.ts';
import type { CallError, Overview } from './calls.ts';
import { ClusterApi, type ClusterApiOptions } from './cluster-api.ts';
import { crossSiteMessage } from './guard.ts';
import { type Handlers, parseJson } from './handlers.ts';
import { loadPage } from './page.ts';
import { QueueApi } from './queue-api.ts';
import { Redactor } from './redaction.ts';
import { givenQueues, queuesOf } from './sources.ts';
import { type ConsoleRequest, type ConsoleResponse, json, text } from './transport.ts';

/** Smaller responses are not compressed, because they fit into a few packets anyway. */
const MIN_COMPRESSED_BYTES = 8_000;

const STATUS_OF_CODE: Readonly<Record<string, number>> = {
  INVALID_ARGUMENT: 400,
  UNKNOWN_TOPIC_OR_PARTITION: 404,
  QUEUE_NOT_FOUND: 404,
  MESSAGE_TOO_LARGE: 413,
};

/** These arguments are not logged, because they hold the content of a job or a record, which may be secret. */
const UNLOGGED_ARGUMENTS = ['json', 'value', 'headers'];

interface ConsoleAppOptions extends ClusterApiOptions {
  readonly logger?: Logger | undefined;
  readonly redact?: Redact | undefined;
}

type AnyHandler = Handlers<{ any: [object, unknown] }>['any'];

export class ConsoleApp {
  readonly handlers: ReadonlyMap<string, AnyHandler>;
  readonly #page = loadPage();
  readonly #queues: QueueApi;
  readonly #cluster: ClusterApi | undefined;
  readonly #logger: Logger | undefined;

  constructor(source: readonly Queue[] | Cluster | Client, options: ConsoleAppOptions) {
    this.#logger = options.logger;
    const isClient = 'admin' in source;
    const redactor = new Redactor(options.redact);
    const queues = isClient ? queuesOf(source, redactor) : givenQueues(source, redactor);
    this.#queues = new QueueApi(queues);
    this.#cluster = isClient ? new ClusterApi(source, redactor.reader(source), queues, options) : undefined;
    this.handlers = new Map(
      Object.entries({ ...this.#queues.handlers, ...this.#cluster?.handlers }) as [string, AnyHandler][],
    );
  }

  /** Responds to a request, with 403 if `role` is undefined. `user` is the name under which a change is logged. */
  async handle(
    request: ConsoleRequest,
    role: Role | undefined,
    user = 'anonymous',
  ): Promise<ConsoleResponse> {
    const response = await this.#route(request, role, user).catch(failed);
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

  async #route(request: ConsoleRequest, role: Role | undefined, user: string): Promise<ConsoleResponse> {
    const { method, query } = request;
    const isReading = method === 'GET' || method === 'HEAD';
    const crossSite = crossSiteMessage(request);
    if (crossSite !== undefined) return errorResponse(403, 'FORBIDDEN', crossSite);
    if (role === undefined) return text(403, 'You have no access to this console.');
    if (!isReading && method !== 'POST')
      return errorResponse(405, 'INVALID_ARGUMENT', 'The console takes only GET, HEAD and POST.');
    const name = query.get('call');
    if (name === null)
      return isReading ? this.#page.response : text(405, 'A request that changes something needs ?call=.');
    if (name === 'overview') return json(200, await this.#overview(role));
    const handler = this.handlers.get(name);
    if (handler === undefined) return errorResponse(404, 'UNSUPPORTED', 'This console has no such call.');
    if (!hasRole(role, handler.role))
      return errorResponse(
        403,
        'FORBIDDEN',
        `This needs the role '${handler.role}', and yours is '${role}'.`,
      );
    if (handler.role !== 'view' && method !== 'POST')
      return errorResponse(405, 'INVALID_ARGUMENT', 'A change needs a POST request.');
    const given = parseJson(isReading ? (query.get('with') ?? '{}') : await request.body());
    if (!isPlainObject(given))
      return errorResponse(400, 'INVALID_ARGUMENT', 'The arguments of a call must be an object.');
    if (handler.role === 'view') return json(200, await handler.run(given));
    const logged = Object.entries(given).filter(([field]) => !UNLOGGED_ARGUMENTS.includes(field));
    const change = { user, address: request.address, call: name, arguments: Object.fromEntries(logged) };
    try {
      const result = await handler.run(given);
      this.#log('info', { ...change, result }, `${user} has called ${name} in the console.`);
      return json(200, result);
    } catch (error) {
      // Log a failed call too, because it may have changed some jobs before it failed. Log only the error's code,
      // because its message may quote a secret value.
      const code = error instanceof TidemarkError ? error.code : 'UNKNOWN_SERVER_ERROR';
      this.#log('warn', { ...change, code }, `${user} has called ${name} in the console, which has failed.`);
      throw error;
    }
  }

  /** Logs a change. If the logger is missing or throws, writes to stderr instead, so that every change is recorded. */
  #log(level: keyof Logger, change: object, msg: string): void {
    const fields = { event: 'console', ...change };
    if (!log(this.#logger, level, fields, msg))
      console.error(JSON.stringify({ time: epochMs(), ...fields, msg }));
  }

  async #overview(role: Role): Promise<Overview> {
    const [queues, facts] = await Promise.all([this.#queues.facts(), this.#cluster?.facts()]);
    return {
      role,
      version: this.#page.version,
      queues: queues.map((queue) => ({
        name: queue.name,
        counts: 'counts' in queue ? queue.counts : undefined,
      })),
      hasCluster: this.#cluster !== undefined,
      problems: findProblems({ ...facts, queues }).map(({ severity, message, subject, name, state }) => ({
        severity,
        text: message,
        path: name === undefined ? [subject] : [subject, name],
        query: state && { state },
      })),
    };
  }
}

export function errorResponse(status: number, code: string, message: string): ConsoleResponse {
  return json(status, { code, message } satisfies CallError);
}

export function failed(error: unknown): ConsoleResponse {
  if (!(error instanceof TidemarkError))
    return errorResponse(500, 'UNKNOWN_SERVER_ERROR', messageOfThrown(error));
  const { code, message, retriable } = error;
  return errorResponse(STATUS_OF_CODE[code] ?? (retriable ? 503 : 409), code, message);
}
