// Keeps foreign pages out. A browser sends requests to this machine for any page that asks it to. So each
// request has to show that it comes from the web console, from a person's own navigation, or from a program
// that is not a browser.
import type { IncomingHttpHeaders } from 'node:http';
import { isIP } from 'node:net';
import { parseAddress } from '../engine/common/address.ts';

/**
 * The page sends this header with every change. A foreign page could only do so after asking for permission,
 * which it does not get.
 */
const CHANGE_HEADER = 'x-tidemark';

/** These names always mean this machine. Docker gives the second one to it. */
const OWN_NAMES = /^(([\w-]+\.)*localhost|host\.docker\.internal)$/;

/** The paths for monitoring tools. They may call a machine by any of its DNS names. */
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
 * server listens, and `advertised` the name by which clients know the brokers.
 */
export function rejectionOf(
  { method, path, headers }: GuardedRequest,
  ownHost: string,
  advertised = ownHost,
): string | undefined {
  const { host = '', origin } = headers;
  const isReading = method === 'GET' || method === 'HEAD';
  const isMonitoring = isReading && MONITORING_PATHS.has(path) && !LOOPBACK.test(ownHost);
  // Every browser names the host. Simple health checks do not.
  const isNamed = headers.host !== undefined && !isMonitoring;
  if (isNamed && !isOurName(parseAddress(host)?.host.toLowerCase(), [ownHost, advertised])) {
    return `Requests for the host '${host}' are rejected, because a foreign page could have sent them. Open this page by the IP address of the machine, as localhost, or by the name in listen.advertise (--advertise).`;
  }
  if (origin !== undefined && hostOf(origin) !== host.toLowerCase())
    return `Requests of pages from ${origin} are rejected.`;
  const isNavigation =
    isReading && headers['sec-fetch-mode'] === 'navigate' && headers['sec-fetch-dest'] === 'document';
  if (/^(cross|same)-site$/.test(String(headers['sec-fetch-site'])) && !isNavigation)
    return 'Requests of pages from other sites are rejected.';
  if (!isReading && headers[CHANGE_HEADER] === undefined)
    return `A request that changes something needs the header ${CHANGE_HEADER}, with any value.`;
  return undefined;
}

/**
 * Whether a name is one of this machine. The owner of a DNS name can point it to this machine, and browsers
 * then take their page for ours. In a local network any device can claim names such as `nas` or `nas.local`.
 * So only addresses and the configured names count.
 */
function isOurName(name: string | undefined, configured: readonly string[]): boolean {
  if (name === undefined) return false;
  return isIP(name) !== 0 || OWN_NAMES.test(name) || configured.some((each) => each.toLowerCase() === name);
}

function hostOf(origin: string): string | undefined {
  return URL.canParse(origin) ? new URL(origin).host : undefined;
}
