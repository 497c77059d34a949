// The HTTP server of a cluster: metrics and health for monitoring, and the web console with its requests.
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { createServer as createSecureServer, Server as SecureServer } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import { formatAddress } from '../engine/common/address.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import { contextOf, type TlsKeys } from '../engine/platform/tcp-server.ts';
import { METRICS_CONTENT_TYPE } from '../monitor/exposition.ts';
import type { HealthAnswer } from '../monitor/health.ts';
import { foreignHostMessage, namesThisServer, rejectionOf } from './guard.ts';
import type { HttpLogin } from './http-login.ts';
import type { HttpSettings } from './http-options.ts';
import { loadPage } from './page.ts';
import { PageApi } from './page-api.ts';
import type { PageError } from './page-data.ts';
import type { ServedCluster } from './served-cluster.ts';

interface HttpResponse {
  readonly status: number;
  readonly type: string;
  readonly body: string;
  readonly headers?: Readonly<Record<string, string>>;
}

const JSON_TYPE = 'application/json; charset=utf-8';
const TEXT_TYPE = 'text/plain; charset=utf-8';

const LOGIN_NEEDED: HttpResponse = {
  status: 401,
  type: TEXT_TYPE,
  body: 'Log in as a user of the cluster.\n',
  headers: { 'www-authenticate': 'Basic realm="Tidemark", charset="UTF-8"' },
};

const CERTIFICATE_NEEDED: HttpResponse = {
  status: 403,
  type: TEXT_TYPE,
  body: 'Show a certificate with which the brokers let you in.\n',
};

const DESCRIBE_NEEDED =
  "Metrics name all topics and groups. You lack the permission 'describe' on the cluster.";

const FORBIDDEN: PageError = {
  code: 'CLUSTER_AUTHORIZATION_FAILED',
  message: "This page shows all records, and stops brokers. You lack the permission 'alter' on the cluster.",
};

const COMMON_HEADERS = {
  'cache-control': 'no-store',
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
};

/**
 * Serves HTTP. It listens before the cluster starts, so that a port in use is detected first, and health
 * checks get a response.
 */
export class HttpServer {
  /** The server's address, such as http://127.0.0.1:8080. */
  readonly address: string;
  readonly #server: Server;
  readonly #host: string;
  /** The configured names of this server, besides `#host`. */
  readonly #names: readonly string[];
  readonly #page = loadPage();
  /** Maps a connection to the end of its last request. */
  readonly #last = new WeakMap<Socket, Promise<void>>();
  #cluster: ServedCluster | undefined;
  #api: PageApi | undefined;
  /** Undefined until the cluster is ready. */
  #login: HttpLogin | undefined;

  private constructor(server: Server, host: string, names: readonly string[]) {
    this.#server = server;
    this.#host = host;
    this.#names = names;
    const { port } = server.address() as AddressInfo;
    const reachable = { '0.0.0.0': '127.0.0.1', '::': '::1' }[host] ?? host;
    const scheme = server instanceof SecureServer ? 'https' : 'http';
    this.address = `${scheme}://${formatAddress(reachable, port)}`;
    server.on('request', (request, response) => void this.#serve(request, response));
  }

  /**
   * Starts to listen. `advertised` is the name by which clients know the brokers. If `isRef` is false, the server
   * does not keep the process alive. With `keys` it speaks HTTPS.
   */
  static async listen(
    { host, port, allowedHosts }: HttpSettings,
    advertised: string | undefined,
    isRef: boolean,
    keys?: TlsKeys,
  ): Promise<HttpServer> {
    const server = keys === undefined ? createServer() : createSecureServer(contextFor(keys));
    if (!isRef) server.unref().on('connection', (socket) => socket.unref());
    await new Promise<void>((resolve, reject) => {
      // Later errors concern one connection, which is lost. They must not end the process, and the brokers
      // with it.
      server.on('error', (error: NodeJS.ErrnoException) => reject(unavailable(host, port, error)));
      server.listen({ host, port }, resolve);
    });
    return new HttpServer(server, host, [...allowedHosts, advertised ?? host]);
  }

  /** Uses this certificate for new connections. */
  renewKeys(keys: TlsKeys): void {
    if (this.#server instanceof SecureServer) this.#server.setSecureContext(contextFor(keys));
  }

  /** Serves the page, once the cluster is ready. */
  serve(cluster: ServedCluster, login: HttpLogin): void {
    this.#login = login;
    this.#cluster = cluster;
    this.#api = new PageApi(cluster, this.#page.id);
  }

  /** Closes the server and ends all connections. */
  close(): void {
    this.#api?.close();
    this.#server.close();
    this.#server.closeAllConnections();
  }

  /**
   * Serves the requests of a connection one after the other: each once the client has read the previous
   * response.
   */
  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    // No request has a body that matters.
    request.resume();
    const { socket } = request;
    const before = this.#last.get(socket);
    this.#last.set(socket, new Promise((resolve) => response.once('close', resolve)));
    await before;
    if (socket.destroyed) return;
    const { status, type, body, headers } = await this.#route(request).catch(failed);
    response.writeHead(status, {
      ...COMMON_HEADERS,
      'content-type': type,
      'content-length': Buffer.byteLength(body),
      ...headers,
    });
    response.end(request.method === 'HEAD' ? undefined : body);
  }

  async #route(request: IncomingMessage): Promise<HttpResponse> {
    const { method = '', url = '', headers, socket } = request;
    const [path, query] = url.split('?');
    const rejection = rejectionOf({ method, path, headers }, this.#host, this.#names);
    if (rejection !== undefined) return forbidden(rejection);
    const login = this.#login;
    const principal = await login?.principalOf(request);
    const isUnauthenticated = login !== undefined && principal === undefined;
    // Monitoring tools have no password. They learn only yes or no.
    if (isUnauthenticated && !path.startsWith('/health/'))
      return login.asksForLogin ? LOGIN_NEEDED : CERTIFICATE_NEEDED;
    const allows = (operation: 'describe' | 'alter'): boolean =>
      login === undefined ||
      (principal !== undefined && login.allows(principal, socket.remoteAddress ?? '', operation));
    if (path.startsWith('/api/') && !allows('alter')) return json(403, FORBIDDEN);
    // A page that has pointed its own name to this machine has no password.
    const mayBeForeign =
      login?.asksForLogin !== true && !namesThisServer(headers, [this.#host, ...this.#names]);
    const health = ({ ok, problems }: HealthAnswer): HttpResponse =>
      json(ok ? 200 : 503, !mayBeForeign && allows('describe') ? { ok, problems } : { ok });
    const route = `${method === 'HEAD' ? 'GET' : method} ${path}`;
    const cluster = this.#cluster;
    switch (route) {
      case 'GET /':
        return {
          status: 200,
          type: 'text/html; charset=utf-8',
          body: this.#page.html,
          headers: this.#page.headers,
        };
      case 'GET /health/live':
        return health(cluster?.health().live ?? { ok: true, problems: [] });
      case 'GET /health/ready':
        return health(cluster?.health().ready ?? STARTING);
      case 'GET /health/problems': {
        if (cluster === undefined) return health(STARTING);
        const problems = await cluster.problems();
        return health({ ok: problems.length === 0, problems });
      }
      case 'GET /metrics':
        if (mayBeForeign) return forbidden(foreignHostMessage(headers));
        if (!allows('describe')) return forbidden(DESCRIBE_NEEDED);
        if (cluster === undefined) return starting();
        return { status: 200, type: METRICS_CONTENT_TYPE, body: await cluster.metricsText() };
    }
    if (this.#api === undefined && path.startsWith('/api/')) return starting();
    const handler = this.#api?.handlers[route];
    if (handler !== undefined) return json(200, await handler(new URLSearchParams(query)));
    return {
      status: 404,
      type: TEXT_TYPE,
      body: 'There is nothing here. Try /, /metrics, /health/live, /health/ready or /health/problems.\n',
    };
  }
}

const STARTING: HealthAnswer = { ok: false, problems: ['The cluster is starting.'] };

function json(status: number, body: object): HttpResponse {
  return { status, type: JSON_TYPE, body: JSON.stringify(body) };
}

function forbidden(reason: string): HttpResponse {
  return { status: 403, type: TEXT_TYPE, body: `${reason}\n` };
}

/**
 * Returns the TLS context. The handshake needs no certificate, so that readers without one get an error
 * message, and health checks work.
 */
function contextFor(keys: TlsKeys): ReturnType<typeof contextOf> {
  return { ...contextOf(keys), rejectUnauthorized: false };
}

function starting(): HttpResponse {
  const error: PageError = { code: 'STARTING', message: 'The cluster is starting.' };
  return json(503, error);
}

function failed(error: Error): HttpResponse {
  if (!(error instanceof TidemarkError)) return json(500, { code: 'UNKNOWN', message: String(error) });
  const { code, message, retriable } = error;
  const status =
    code === 'INVALID_ARGUMENT' ? 400 : code === 'UNKNOWN_TOPIC_OR_PARTITION' ? 404 : retriable ? 503 : 409;
  return json(status, { code, message } satisfies PageError);
}

function unavailable(host: string, port: number, { code, message }: NodeJS.ErrnoException): TidemarkError {
  const text =
    code === 'EADDRINUSE'
      ? `Port ${port} on ${host} is in use, and the page was to be there. Set http.port to another port, or to 0 for a free one.`
      : `The page cannot listen on ${host}, port ${port}: ${code ?? message}. Check http.host.`;
  return new TidemarkError('ADDRESS_UNAVAILABLE', text);
}
