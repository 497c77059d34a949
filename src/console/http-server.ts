// The HTTP server of a cluster: metrics and health for monitoring, and the web console with its requests.

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { createServer as createSecureServer, Server as SecureServer } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import type { Client } from '../cluster/client/client.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { CheckedOptions } from '../cluster/cluster-options.ts';
import type { HttpSettings } from '../cluster/http-options.ts';
import type { Role } from '../cluster/http-roles.ts';
import { bindAddress, formatAddress } from '../engine/common/address.ts';
import { reportUnhandled, TidemarkError } from '../engine/common/errors.ts';
import type { Logger } from '../engine/common/observers.ts';
import { contextOf, type TlsKeys } from '../engine/platform/tcp-server.ts';
import { isLoopback, requiresClientCertificate } from '../kafka/main/listen-options.ts';
import { METRICS_CONTENT_TYPE } from '../monitor/exposition.ts';
import type { HealthCheck } from '../monitor/health.ts';
import { isSerious } from '../monitor/problems.ts';
import type { CallError } from './calls.ts';
import { ConsoleApp, failed } from './console-app.ts';
import { foreignHostMessage, namesThisServer, rejectionOf } from './guard.ts';
import { HttpLogin } from './http-login.ts';
import { type ConsoleResponse, fromNode, json, respond, text, toNode } from './transport.ts';

/** Node.js keeps reading pipelined requests while they wait, and each takes 2 KB of the application's heap. */
const MAX_PIPELINED_REQUESTS = 16;

const LOGIN_NEEDED = text(401, 'Log in as a user of the cluster.', {
  'www-authenticate': 'Basic realm="Tidemark", charset="UTF-8"',
});
const CERTIFICATE_NEEDED = text(403, 'Show a certificate with which the brokers let you in.');
const DESCRIBE_NEEDED = text(
  403,
  "Metrics name all topics and groups. You lack the permission 'describe' on the cluster.",
);
const ALTER_NEEDED = text(
  403,
  "The console shows all records and jobs. You lack the permission 'alter' on the cluster.",
);
const NOT_FOUND = text(
  404,
  'There is nothing here. Try /, /metrics, /health/live, /health/ready or /health/problems.',
);
const NOT_READY = json(503, { code: 'STARTING', message: 'The cluster is starting.' } satisfies CallError);

/**
 * Starts a cluster that has the option `http`. An HTTP server listens before the cluster starts, so that a port
 * conflict is detected early and health checks get a response during recovery. An HTTPS server listens afterwards,
 * because it needs the brokers' certificate.
 */
export async function startWithHttp(
  http: HttpSettings,
  { listen, isRef, monitoring }: CheckedOptions,
  start: () => Promise<Cluster>,
): Promise<Cluster> {
  const isSecure = listen?.tls !== undefined && (!isLoopback(http.host) || requiresClientCertificate(listen));
  let server = isSecure ? undefined : await HttpServer.listen(http, listen?.advertisedHost, isRef);
  let cluster: Cluster | undefined;
  try {
    cluster = await start();
    server ??= await HttpServer.listen(http, listen?.advertisedHost, isRef, cluster.tcpListeners?.keys);
    server.serve(cluster, new HttpLogin(cluster, listen), monitoring.logger);
    return cluster;
  } catch (error) {
    server?.close();
    await cluster?.close();
    throw error;
  }
}

export class HttpServer {
  /** The server's address, such as http://127.0.0.1:8080. */
  readonly address: string;
  readonly #server: Server;
  readonly #settings: HttpSettings;
  /** The configured names of this server, besides its host. */
  readonly #names: readonly string[];
  /** For each connection, resolves when the response to its latest request has been sent. */
  readonly #lastResponse = new WeakMap<Socket, Promise<void>>();
  readonly #waitingRequests = new WeakMap<Socket, number>();
  #cluster: Cluster | undefined;
  #app: ConsoleApp | undefined;
  /** Set by serve(), once the cluster is ready. */
  #login: HttpLogin | undefined;

  private constructor(server: Server, settings: HttpSettings, names: readonly string[]) {
    const { host } = settings;
    this.#server = server;
    this.#settings = settings;
    this.#names = names;
    const { port } = server.address() as AddressInfo;
    const reachable = { '0.0.0.0': '127.0.0.1', '::': '::1' }[host] ?? host;
    const scheme = server instanceof SecureServer ? 'https' : 'http';
    this.address = `${scheme}://${formatAddress(reachable, port)}`;
    for (const event of ['request', 'checkExpectation'])
      server.on(event, (request, response) => this.#serve(request, response).catch(reportUnhandled));
  }

  /**
   * Starts to listen. `advertised` is the name by which clients know the brokers. If `isRef` is false, the server
   * does not keep the process alive. With `keys` it speaks HTTPS.
   */
  static async listen(
    settings: HttpSettings,
    advertised: string | undefined,
    isRef: boolean,
    keys?: TlsKeys,
  ): Promise<HttpServer> {
    const { host, port, allowedHosts } = settings;
    // #serve() has to count every request. By default, Node.js itself answers one without Host, or with an unknown
    // Expect.
    const options = { requireHostHeader: false };
    const server =
      keys === undefined ? createServer(options) : createSecureServer({ ...options, ...contextFor(keys) });
    if (!isRef) server.unref().on('connection', (socket) => socket.unref());
    await new Promise<void>((resolve, reject) => {
      // This listener stays in place after the server has started. A later error affects only one connection, but
      // without a listener it would crash the process and its brokers.
      server.on('error', (error: NodeJS.ErrnoException) => reject(unavailable(host, port, error)));
      server.listen({ host: bindAddress(host), port }, resolve);
    });
    return new HttpServer(server, settings, [...allowedHosts, advertised ?? host]);
  }

  /** Serves the console, health and metrics of a cluster that is ready. */
  serve(cluster: Cluster, login: HttpLogin, logger?: Logger): void {
    this.#login = login;
    this.#cluster = cluster;
    cluster.attachHttp(this);
    cluster.tcpListeners?.onRenewal((keys) => {
      if (this.#server instanceof SecureServer) this.#server.setSecureContext(contextFor(keys));
    });
    this.serveConsole(cluster, logger);
  }

  /** Serves the console. If this is called without serve(), there is no login, and no health checks or metrics. */
  serveConsole(client: Cluster | Client, logger?: Logger): void {
    this.#app = new ConsoleApp(client, { ...this.#settings, logger });
  }

  /** What the users of the console may do. */
  get role(): Role {
    const { role, host } = this.#settings;
    return role ?? (isLoopback(host) || this.#login?.identifiesUsers ? 'administer' : 'view');
  }

  close(): void {
    this.#app?.close().catch(reportUnhandled);
    this.#server.close();
    this.#server.closeAllConnections();
  }

  /** Serves a request, after the previous response on the same connection has been sent. */
  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { socket } = request;
    const before = this.#lastResponse.get(socket);
    this.#lastResponse.set(socket, new Promise((resolve) => response.once('close', resolve)));
    const waiting = (this.#waitingRequests.get(socket) ?? 0) + 1;
    this.#waitingRequests.set(socket, waiting);
    if (waiting > MAX_PIPELINED_REQUESTS) socket.destroy();
    await before;
    this.#waitingRequests.set(socket, (this.#waitingRequests.get(socket) ?? 1) - 1);
    if (socket.destroyed) return;
    await toNode(response, await this.#route(request).catch(failed));
  }

  async #route(request: IncomingMessage): Promise<ConsoleResponse> {
    const { method = '', url = '', headers, socket } = request;
    const [path] = url.split('?');
    const rejection = rejectionOf({ method, path, headers }, this.#settings.host, this.#names);
    if (rejection !== undefined) return text(403, rejection);
    const login = this.#login;
    const principal = await login?.principalOf(request);
    const isUnauthenticated = login !== undefined && principal === undefined;
    // Health checks work without a login, but then the response has only `ok`.
    if (isUnauthenticated && !path.startsWith('/health/'))
      return login.asksForLogin ? LOGIN_NEEDED : CERTIFICATE_NEEDED;
    const allows = (operation: 'describe' | 'alter'): boolean =>
      login === undefined ||
      (principal !== undefined && login.allows(principal, socket.remoteAddress ?? '', operation));
    if (path === '/') {
      if (!allows('alter')) return ALTER_NEEDED;
      return this.#app?.handle(fromNode(request), this.role, principal) ?? NOT_READY;
    }
    const cluster = this.#cluster;
    if (cluster === undefined && this.#app !== undefined) return text(404, 'There is nothing here. Try /.');
    // An unknown Host may be DNS rebinding. A password login rules that out, because the attacker's page has no
    // password.
    const mayBeForeign =
      login?.asksForLogin !== true && !namesThisServer(headers, [this.#settings.host, ...this.#names]);
    const health = ({ ok, problems }: HealthCheck): ConsoleResponse =>
      json(ok ? 200 : 503, !mayBeForeign && allows('describe') ? { ok, problems } : { ok });
    const route = `${method === 'HEAD' ? 'GET' : method} ${path}`;
    switch (route) {
      case 'GET /health/live':
        return health(cluster?.health().live ?? { ok: true, problems: [] });
      case 'GET /health/ready':
        return health(cluster?.health().ready ?? STARTING);
      case 'GET /health/problems': {
        if (cluster === undefined) return health(STARTING);
        const problems = await cluster.problems();
        return health({ ok: !problems.some(isSerious), problems: problems.map(({ message }) => message) });
      }
      case 'GET /metrics':
        if (mayBeForeign) return text(403, foreignHostMessage(headers));
        if (!allows('describe')) return DESCRIBE_NEEDED;
        if (cluster === undefined) return NOT_READY;
        return respond(200, METRICS_CONTENT_TYPE, await cluster.metricsText());
    }
    return NOT_FOUND;
  }
}

const STARTING: HealthCheck = { ok: false, problems: ['The cluster is starting.'] };

/**
 * Returns the TLS options. The handshake succeeds even without a client certificate, so that such a client can still
 * run health checks, and gets a readable error for other requests.
 */
function contextFor(keys: TlsKeys): ReturnType<typeof contextOf> {
  return { ...contextOf(keys), rejectUnauthorized: false };
}

function unavailable(host: string, port: number, { code, message }: NodeJS.ErrnoException): TidemarkError {
  const text =
    code === 'EADDRINUSE'
      ? `Port ${port} on ${host} is in use, so the web console cannot listen there. Set http.port to another port, or to 0 for a free one.`
      : `The web console cannot listen on ${host}, port ${port}: ${code ?? message}. Check http.host.`;
  return new TidemarkError('ADDRESS_UNAVAILABLE', text);
}
