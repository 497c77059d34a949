// Protects against cross-site requests and DNS rebinding, because any website can make a browser send requests to this
// machine. A request must come from the console's own page, from a user's navigation, or from a program other than a
// browser.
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
 * These paths are exempt from the check of the Host header, unless the server listens on a loopback address. Monitoring
 * tools may use any DNS name of the machine. The exemption allows DNS rebinding, so HttpServer requires a known Host or
 * a login before it responds with any details.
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
 * Returns an error message if the request must be rejected, and otherwise undefined. `ownHost` is the address on which
 * the server listens, and `names` are its other configured names.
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

/** Returns an error message if the request may come from a page of another site, and otherwise undefined. */
export function crossSiteMessage({
  method,
  header,
}: Pick<ConsoleRequest, 'method' | 'header'>): string | undefined {
  const [site, origin] = [header('sec-fetch-site'), header('origin')];
  const isReading = method === 'GET' || method === 'HEAD';
  // Over HTTPS, browsers send Sec-Fetch-Site. If it says 'same-origin', do not compare Origin with Host, because a
  // proxy may have rewritten Host. X-Forwarded-Host is ignored, because another site can set it if the application has
  // enabled CORS.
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
 * Whether the Host header is an IP address, localhost or a configured name. Any other name may be a DNS rebinding
 * attack: the attacker points their own domain to this machine, and the browser then lets the attacker's page read our
 * responses. Local names such as `nas.local` are unsafe too, because any device on the network can claim them.
 */
export function namesThisServer({ host }: IncomingHttpHeaders, configured: readonly string[]): boolean {
  // Browsers always send the header. Simple health checks may not.
  if (host === undefined) return true;
  const name = parseAddress(host)?.host.toLowerCase();
  if (name === undefined) return false;
  return isIP(name) !== 0 || OWN_NAMES.test(name) || configured.some((each) => each.toLowerCase() === name);
}

/** Returns the error message for an unknown Host. `option` names the option with which the user can allow it. */
export function foreignHostMessage({ host }: IncomingHttpHeaders, option = SERVER_NAME_OPTIONS): string {
  return `Requests for the host '${host}' are rejected, because a foreign page could have sent them. Use an IP address or localhost, or add the name to ${option}.`;
}

function isOriginOf(origin: string, host: string | undefined): boolean {
  return URL.canParse(origin) && new URL(origin).host === host?.toLowerCase();
}
