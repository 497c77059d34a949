import type { IncomingMessage, ServerResponse } from 'node:http';
import { argumentError, requireOneOf, requireOptions } from '../engine/common/errors.ts';
import type { Queue } from '../queue/client/queue.ts';
import { ROLES, type Role } from './calls.ts';
import { ConsoleApp } from './console-app.ts';
import type { ConsoleClient } from './served-cluster.ts';
import { type ConsoleRequest, fromFetch, fromNode, text, toFetch, toNode } from './transport.ts';

export interface ConsoleOptions<AppRequest = never> {
  /**
   * What users may do. A function gets the request as your framework has passed it, and refuses it by returning
   * undefined. The console has no login of its own. Default: 'view'.
   */
  readonly role?: Role | ((request: AppRequest) => Role | undefined | Promise<Role | undefined>);
  /** Adds buttons that kill, pause and isolate the brokers of a `Cluster`, for the role 'administer'. */
  readonly faults?: boolean;
}

/** A request handler for `node:http`, Express and Fastify. It ignores the path, so any route will do. */
export interface ConsoleHandler {
  (request: object, response: object): Promise<void>;
  /** The same for Hono, Next.js and other frameworks that use the classes of `fetch()`. */
  readonly fetch: (request: Request) => Promise<Response>;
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
export function createConsole<AppRequest = never>(
  source: AnyQueue | readonly AnyQueue[] | Pick<ConsoleClient, 'admin'>,
  options: ConsoleOptions<AppRequest> = {},
): ConsoleHandler {
  requireOptions('console options', options, ['role', 'faults']);
  const { role = 'view', faults = false } = options;
  if (typeof role !== 'function') requireOneOf('role', role, ROLES);
  const app = new ConsoleApp(checkSource(source), { faults: faults === true });
  const handle = async (request: ConsoleRequest, original: unknown) => {
    try {
      const granted = typeof role === 'function' ? await role(original as AppRequest) : role;
      return await app.handle(
        request,
        ROLES.find((known) => known === granted),
      );
    } catch (error) {
      // The error is the application's, and not for a user who may not be logged in.
      process.emitWarning(error as Error);
      return text(500, "The console's function for roles has failed.");
    }
  };
  const handler = async (request: object, response: object): Promise<void> => {
    // Fastify wraps the objects of Node.js.
    const { raw = request as IncomingMessage, body } = request as { raw?: IncomingMessage; body?: unknown };
    const reply = response as { raw?: ServerResponse; hijack?(): void };
    reply.hijack?.();
    toNode(reply.raw ?? (response as ServerResponse), await handle(fromNode(raw, body), request));
  };
  return Object.assign(handler, {
    fetch: async (request: Request) => toFetch(await handle(fromFetch(request), request)),
    close: () => app.close(),
  });
}

function checkSource(source: unknown): readonly Queue[] | ConsoleClient {
  if ((source as ConsoleClient | undefined)?.admin !== undefined) return source as ConsoleClient;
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
