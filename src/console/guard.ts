// Protects against cross-site requests and DNS rebinding. Any website can make a browser send requests to this machine.
// So a request must come from the console's own page, from a user's navigation, or from a program that is no browser.
import type { IncomingHttpHeaders } from 'node:http';
import { isIP } from 'node:net';
import { parseAddress } from '../engine/common/address.ts';
import { CHANGE_HEADER } from './calls.ts';
import type { ConsoleRequest } from './transport.ts';

const SERVER_NAME_OPTIONS =
  'http.allowedHosts or listen.advertise (--advertise of `tidemark start`, --allowed-hosts of `tidemark console`)';

/** Names that always mean this machine: localhost, and the name by which Docker containers reach their host. */
const OWN_NAMES = /^(([\w-]+\.)*localhost|host\.docker\.internal)$/;

/**
 * Monitoring tools may request these paths under any DNS name of the machine. That also lets DNS rebinding through, so
 * the server checks `namesThisServer` before it responds with more than a status.
 */
const MONITORING_PATHS: ReadonlySet<string> = new Set([
  '/metrics',
  '/health/live',
  '/health/ready',
  '/health/problems',
]);
const LOOPBACK = /^(localhost|127\..*|::1)$/;

export interface GuardedRequest {
  readonly method: string;
  readonly path: string;
  readonly headers: IncomingHttpHeaders;
}

/**
 * Returns the message with which a request is rejected, or undefined if it may pass. `ownHost` is where the
 * server listens, and `names` are its other configured names.
 */
export function rejectionOf(
  { method, path, headers }: GuardedRequest,
  ownHost: string,
  names: readonly string[] = [],
): string | undefined {
  const isMonitoring =
    (method === 'GET' || method === 'HEAD') && MONITORING_PATHS.has(path) && !LOOPBACK.test(ownHost);
  if (!isMonitoring && !namesThisServer(headers, [ownHost, ...names])) return foreignHostMessage(headers);
  return crossSiteMessage({ method, header: (name) => headers[name]?.toString() });
}

/** Returns the message with which a request from a page of another site is rejected. */
export function crossSiteMessage({
  method,
  header,
}: Pick<ConsoleRequest, 'method' | 'header'>): string | undefined {
  const [site, origin] = [header('sec-fetch-site'), header('origin')];
  const isReading = method === 'GET' || method === 'HEAD';
  // A proxy may rewrite Host, so Origin is compared with it only if the browser has not vouched for the request with
  // Sec-Fetch-Site, which it sends over HTTPS. X-Forwarded-Host is ignored: with CORS enabled, another site can set it.
  if (site !== 'same-origin' && origin !== undefined && !isOriginOf(origin, header('host')))
    return `Requests of pages from ${origin} are rejected. If that is this console, use HTTPS, or let your proxy pass on the Host header.`;
  const isNavigation =
    isReading && header('sec-fetch-mode') === 'navigate' && header('sec-fetch-dest') === 'document';
  if ((site === 'cross-site' || site === 'same-site') && !isNavigation)
    return 'Requests of pages from other sites are rejected.';
  if (!isReading && header(CHANGE_HEADER) === undefined)
    return `A request that changes something needs the header ${CHANGE_HEADER}, with any value.`;
  return undefined;
}

/**
 * Whether the Host header is an IP address, localhost or a configured name. Any other name may be DNS rebinding: its
 * owner can point it to this machine, and browsers then let their page read our responses. Local names such as
 * `nas.local` are no exception, because any device in the network can claim them.
 */
export function namesThisServer({ host }: IncomingHttpHeaders, configured: readonly string[]): boolean {
  // Browsers always send the header. Simple health checks may not.
  if (host === undefined) return true;
  const name = parseAddress(host)?.host.toLowerCase();
  if (name === undefined) return false;
  return isIP(name) !== 0 || OWN_NAMES.test(name) || configured.some((each) => each.toLowerCase() === name);
}

/** `option` says where the user can add the name. */
export function foreignHostMessage({ host }: IncomingHttpHeaders, option = SERVER_NAME_OPTIONS): string {
  return `Requests for the host '${host}' are rejected, because a foreign page could have sent them. Use an IP address or localhost, or add the name to ${option}.`;
}

function isOriginOf(origin: string, host: string | undefined): boolean {
  return URL.canParse(origin) && new URL(origin).host === host?.toLowerCase();
}
