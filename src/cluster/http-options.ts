import { isAsyncFunction } from 'node:util/types';
import {
  argumentError,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../engine/common/errors.ts';
import { serverOptions } from '../kafka/main/listen-options.ts';
import { ROLES, type Role } from './http-roles.ts';

/**
 * Returns what the console shows instead of `value`. Like a replacer of `JSON.stringify`, it is called first for the
 * top-level value, and then for each property inside. For a top-level value, `name` is 'value', 'result', 'progress',
 * 'signal' or 'error'. For a header, it is the header's name. `source` is the name of the queue or the topic.
 */
export type Redact = (name: string, value: unknown, source: string) => unknown;

export interface HttpOptions {
  /** The port to listen on. Default: 8080. With 0, a free port is chosen, which `cluster.httpAddress` shows. */
  readonly port?: number;
  /** The address to listen on. Default: 127.0.0.1, which is reachable only from this machine. */
  readonly host?: string;
  /** Additional DNS names, without a port, that browsers and Prometheus may use to reach this server. */
  readonly allowedHosts?: readonly string[];
  /**
   * What the console's users may do. The default is 'administer' if the server listens on a loopback address or
   * requires a login. Otherwise the default is 'view'.
   */
  readonly role?: Role;
  /** Hides secrets in values, results, errors and headers before the console shows them. */
  readonly redact?: Redact;
  /** Adds buttons that kill, pause and isolate brokers, for the role 'administer'. */
  readonly faults?: boolean;
}

export type HttpSettings = Required<Omit<HttpOptions, 'role' | 'redact'>> & {
  readonly role: Role | undefined;
  readonly redact?: Redact | undefined;
};

const DEFAULT_PORT = 8080;
const DEFAULT_HOST = '127.0.0.1';
const MAX_PORT = 65_535;
const DNS_NAME = /^[\w-]+(\.[\w-]+)*\.?$/;

export function checkHttp(http: unknown = false): HttpSettings | undefined {
  if (http === false) return undefined;
  const options: HttpOptions = serverOptions('http', http);
  requireOptions('http', options, ['port', 'host', 'allowedHosts', 'role', 'redact', 'faults']);
  const { port = DEFAULT_PORT, host = DEFAULT_HOST, allowedHosts = [], role, faults = false } = options;
  if (role !== undefined) requireOneOf('http.role', role, ROLES);
  requireInteger('http.port', port, 0, MAX_PORT);
  if (typeof host !== 'string' || host === '')
    throw new TidemarkError('INVALID_ARGUMENT', `http.host must be an address; got ${show(host)}.`);
  requireHostNames('http.allowedHosts', allowedHosts);
  const redact = checkRedact('http.redact', options.redact);
  return { port, host, allowedHosts, role, redact, faults: faults === true };
}

export function checkRedact(option: string, redact: unknown): Redact | undefined {
  if (isAsyncFunction(redact))
    throw argumentError(`${option} must return its value at once, so it cannot be async`, redact);
  if (redact === undefined || typeof redact === 'function') return redact as Redact | undefined;
  throw argumentError(`${option} must be a function, such as (name, value) => value`, redact);
}

export function requireHostNames(option: string, names: unknown): void {
  if (!Array.isArray(names) || !names.every((name) => typeof name === 'string' && DNS_NAME.test(name)))
    throw argumentError(
      `${option} must be a list of whole DNS names, such as 'app.example.com', without ports or wildcards`,
      names,
    );
}
