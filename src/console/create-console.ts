import type { Client } from '../cluster/client/client.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { checkRedact, type Redact, requireHostNames } from '../cluster/http-options.ts';
import { ROLES, type Role } from '../cluster/http-roles.ts';
import { argumentError, messageOfThrown, requireOneOf, requireOptions } from '../engine/common/errors.ts';
import { checkLogger, type Logger } from '../engine/common/observers.ts';
import type { Queue } from '../queue/client/queue.ts';
import { ConsoleApp, errorResponse } from './console-app.ts';
import { foreignHostMessage, namesThisServer } from './guard.ts';
import {
  type ConsoleRequest,
  type ConsoleResponse,
  fromFetch,
  fromNode,
  text,
  toFetch,
  toNode,
} from './transport.ts';

/** The default type of a request, used when TypeScript cannot infer the framework's own type. */
// biome-ignore lint/suspicious/noExplicitAny: With `unknown`, a function for roles could not read its request.
type AnyRequest = any;

export interface ConsoleOptions<AppRequest = AnyRequest> {
  /**
   * What users may do: a role, or a function that returns the role for a request. The function receives your
   * framework's request (with Hono, the context), and returns undefined to deny access. The console has no login of its
   * own. Default: 'view'.
   */
  readonly role?: Role | ((request: AppRequest) => Role | undefined | Promise<Role | undefined>);
  /** Hides secrets in values, results, errors and headers before they leave the server. */
  readonly redact?: Redact;
  /** Returns the user name under which a change is logged. It receives the same argument as a `role` function. */
  readonly user?: (request: AppRequest) => string | undefined | Promise<string | undefined>;
  /** Logs each change that a user makes. Pass pino or a compatible logger. Default: JSON lines on stderr. */
  readonly logger?: Logger;
  /**
   * The DNS names under which browsers reach your application, without a port. IP addresses and localhost are always
   * allowed.
   */
  readonly allowedHosts?: readonly string[];
  /** Adds buttons that kill, pause and isolate the brokers of a `Cluster`, for the role 'administer'. */
  readonly faults?: boolean;
}

/** A request handler for `node:http`, Express and Fastify. It ignores the path, so any route will do. */
export interface ConsoleHandler<AppRequest = AnyRequest> {
  (request: AppRequest, response: object): Promise<void>;
  /** The handler for Next.js and other frameworks that pass a `Request`. It also accepts a Hono context. */
  readonly fetch: (request: AppRequest) => Promise<Response>;
  /** Stops the sampling for charts. The queues and the client that you have passed stay open. */
  close(): Promise<void>;
}

/** Any queue, whatever its types. */
// biome-ignore lint/suspicious/noExplicitAny: The type parameters of a queue are invariant.
type AnyQueue = Queue<any, any, any>;

/**
 * Creates a web console to mount in your application, behind its login. It shows the given queues, or all queues,
 * topics, groups and brokers of a cluster or of a client from `connect()`.
 */
export function createConsole<AppRequest = AnyRequest>(
  source: AnyQueue | readonly AnyQueue[] | Cluster | Client,
  options: ConsoleOptions<AppRequest> = {},
): ConsoleHandler<AppRequest> {
  requireOptions('console options', options, ['role', 'redact', 'user', 'logger', 'allowedHosts', 'faults']);
  const { role = 'view', user, allowedHosts = [], faults = false } = options;
  if (typeof role !== 'function') requireOneOf('role', role, ROLES);
  if (user !== undefined && typeof user !== 'function')
    throw argumentError('user must be a function of the request', user);
  requireHostNames('allowedHosts', allowedHosts);
  const logger = checkLogger(options.logger);
  const redact = checkRedact('redact', options.redact);
  const app = new ConsoleApp(checkSource(source), { faults: faults === true, logger, redact });
  const handle = async (request: ConsoleRequest, original: AppRequest): Promise<ConsoleResponse> => {
    const headers = { host: request.header('host') };
    if (!namesThisServer(headers, allowedHosts))
      return text(403, foreignHostMessage(headers, 'the option allowedHosts of createConsole()'));
    try {
      const granted = typeof role === 'function' ? await role(original) : role;
      const known = ROLES.find((each) => each === granted);
      const name = known && request.method === 'POST' ? await user?.(original) : undefined;
      return app.handle(request, known, name);
    } catch (error) {
      // The application's error is not sent, because the user may not be logged in.
      const message = "The console's function for roles or users has failed.";
      process.emitWarning(message, { detail: messageOfThrown(error) });
      return errorResponse(500, 'UNKNOWN_SERVER_ERROR', message);
    }
  };
  const handler = async (request: AnyRequest, response: AnyRequest): Promise<void> =>
    toNode(response, await handle(fromNode(request), request));
  return Object.assign(handler, {
    fetch: async (request: AnyRequest) => toFetch(await handle(fromFetch(request), request)),
    close: () => app.close(),
  });
}

function checkSource(source: unknown): readonly Queue[] | Cluster | Client {
  if ((source as Client | undefined)?.admin !== undefined) return source as Cluster | Client;
  const queues = [source].flat() as Queue[];
  if (!queues.every((queue) => typeof queue?.stats === 'function'))
    throw argumentError(
      'createConsole takes an open queue, an array of them, a cluster or a client. Await openQueue() first',
      source,
    );
  const names = queues.map(({ name }) => name);
  if (new Set(names).size < names.length)
    throw argumentError('The queues of a console must have different names', names);
  return queues;
}
