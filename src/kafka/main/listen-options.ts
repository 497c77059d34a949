import { type ParsedAddress, parseAddress } from '../../engine/common/address.ts';
import type { PropertyValues } from '../../engine/common/config.ts';
import {
  byBroker,
  isPlainObject,
  requireInteger,
  requireOptions,
  show,
  TidemarkError,
} from '../../engine/common/errors.ts';
import { USER_NAME } from '../../engine/core/metadata/records.ts';
import type { TlsOptions } from '../security/certificates.ts';

export interface ListenOptions {
  /**
   * The port of the first broker. The other ports follow from the broker ids: if broker 1 has port 9092, broker 3 has
   * port 9094. Default: 9092. With 0, each broker takes a free port, which you can find in `cluster.addresses`.
   */
  readonly port?: number;
  /** The address to listen on. Default: 127.0.0.1, which is reachable only from this machine. */
  readonly host?: string;
  /**
   * The host name at which clients reach the brokers, if it differs from `host`. If the ports differ too, add the port
   * of the first broker: `'kafka.example:19092'`.
   *
   * To give each broker its own address, pass an array in the order of the option `brokerIds`, or an object that maps
   * broker ids to addresses.
   */
  readonly advertise?: string | readonly string[] | { readonly [broker: number]: string };
  /**
   * Requires clients to log in, and sets the user names and passwords: `{ alice: 'secret' }`. You can add more users
   * with `tidemark users`.
   */
  readonly users?: Readonly<Record<string, string>>;
  /**
   * Encrypts the connections with this certificate. With `true`, the cluster generates a self-signed
   * certificate, which clients have to trust: see `cluster.certificate`.
   */
  readonly tls?: boolean | TlsOptions;
}

/** Where brokers listen, and what they advertise. */
export interface ListenSettings {
  readonly host: string;
  /** The port of the first broker, or 0 for any free ports. */
  readonly port: number;
  readonly advertisedHost: string;
  /**
   * The port that clients use for the first broker. If undefined, each broker advertises the port that it listens on.
   */
  readonly advertisedPort: number | undefined;
  /** The advertised addresses of individual brokers, by id. They override `advertisedHost` and `advertisedPort`. */
  readonly advertisedByBroker?: ReadonlyMap<number, ParsedAddress>;
  /** Maps a user to the password. Undefined if clients need no login. */
  readonly users: ReadonlyMap<string, string> | undefined;
  readonly tls: true | TlsOptions | undefined;
}

const DEFAULT_PORT = 9092;
const DEFAULT_HOST = '127.0.0.1';
const MAX_PORT = 65_535;
/** The addresses that mean "all interfaces". A broker can listen on them, but cannot advertise them to clients. */
const WILDCARD_ADDRESSES = ['0.0.0.0', '::'];

export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^127(\.\d+){3}$/.test(host);
}

export function requiresClientCertificate({ tls }: Pick<ListenSettings, 'tls'>): boolean {
  return typeof tls === 'object' && tls.clientCa !== undefined;
}

export function isWildcard(host: string): boolean {
  return WILDCARD_ADDRESSES.includes(host);
}

/**
 * Returns the option `listen` or `http` as an object. `true` stands for all defaults. For a bare port number, throws an
 * error that says what to write instead.
 */
export function serverOptions(name: string, given: unknown): object {
  if (given === true) return {};
  if (typeof given === 'number')
    throw new TidemarkError('INVALID_ARGUMENT', `${name} takes an object: { port: ${given} }, not ${given}.`);
  return given as object;
}

export function checkListen(listen: unknown = false, ids?: readonly number[]): ListenSettings | undefined {
  if (listen === false) return undefined;
  const options: ListenOptions = serverOptions('listen', listen);
  requireOptions('listen', options, ['port', 'host', 'advertise', 'users', 'tls']);
  const { port = DEFAULT_PORT, host = DEFAULT_HOST, advertise } = options;
  requireInteger('listen.port', port, 0, MAX_PORT);
  if (typeof host !== 'string' || host === '')
    throw new TidemarkError('INVALID_ARGUMENT', `listen.host must be an address; got ${show(host)}.`);
  const users = options.users === undefined ? undefined : checkUsers(options.users);
  const tls = checkTls(options.tls);
  const isOpen = users === undefined && !requiresClientCertificate({ tls });
  if (isOpen && !isLoopback(host))
    process.emitWarning(
      `The brokers listen on ${host}, and everybody who reaches that may read, write and delete. Set listen.users to let only your clients in.`,
    );
  const advertisedHost = isWildcard(host) ? DEFAULT_HOST : host;
  const settings = { host, port, users, tls, advertisedHost, advertisedPort: undefined };
  if (Array.isArray(advertise) || isPlainObject(advertise)) {
    const named = byBroker('listen.advertise', advertise, ids);
    return {
      ...settings,
      advertisedByBroker: new Map(named.map(([id, each]) => [id, checkAdvertise(each)])),
    };
  }
  if (advertise !== undefined) {
    const address = checkAdvertise(advertise);
    return { ...settings, advertisedHost: address.host, advertisedPort: address.port };
  }
  if (isWildcard(host)) {
    process.emitWarning(
      `The brokers listen on ${host}, but tell clients to connect to ${DEFAULT_HOST}, which works on this machine only. Set listen.advertise to a host name that the clients can reach.`,
    );
  }
  return settings;
}

/**
 * Throws if Kafka settings in `config` ask for security, such as TLS or logins, that is not enabled. Tidemark ignores
 * those settings, so the cluster would otherwise be less secure than its user expects.
 */
export function checkSecurity(config: PropertyValues, listen: ListenSettings): void {
  const map = String(config['listener.security.protocol.map']).toUpperCase();
  const protocols = new Map(map.split(',').map((pair) => pair.trim().split(/\s*:\s*/) as [string, string]));
  for (const [name, given] of Object.entries(config)) {
    const value = String(given).toUpperCase();
    const isListeners = /^((advertised\.)?listeners|security\.inter\.broker\.protocol)$/.test(name);
    const listeners = isListeners ? value.split(',').map((each) => each.split(':')[0]) : [];
    const uses = (protocol: RegExp) => listeners.some((each) => protocol.test(protocols.get(each) ?? each));
    const reject = (what: string, option: string): never => {
      const message = `'${name}' asks for ${what}, but has no effect in Tidemark. Add ${option}, or remove the setting.`;
      throw new TidemarkError('INVALID_CONFIG', message);
    };
    if (uses(/^(SASL_)?SSL$/) && listen.tls === undefined) reject('TLS', 'listen.tls (--tls or --cert)');
    if ((uses(/^SASL_/) || (name.endsWith('sasl.enabled.mechanisms') && value)) && listen.users === undefined)
      reject('logins', 'listen.users (--users)');
    if (name.endsWith('ssl.client.auth') && value === 'REQUIRED' && !requiresClientCertificate(listen))
      reject('client certificates', 'listen.tls.clientCa (--client-ca)');
    // With an authorizer, Kafka denies access by default. Tidemark does not, so the user has to choose explicitly.
    if (name === 'authorizer.class.name' && value && !('allow.everyone.if.no.acl.found' in config))
      reject('denial by default', 'allow.everyone.if.no.acl.found=false to config (--config)');
  }
}

function checkTls(tls: unknown = false): true | TlsOptions | undefined {
  if (tls === false) return undefined;
  if (tls === true) return true;
  requireOptions('listen.tls', tls, ['cert', 'key', 'clientCa']);
  return tls as TlsOptions;
}

function checkUsers(users: unknown): ReadonlyMap<string, string> {
  if (!isPlainObject(users)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      "listen.users must be an object of names and passwords, such as { alice: 'secret' }.",
    );
  }
  // The error messages must not show a password.
  for (const [name, password] of Object.entries(users)) {
    if (!USER_NAME.test(name))
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `listen.users: a name must have 1 to 255 characters, and no control characters; got ${show(name)}.`,
      );
    if (typeof password !== 'string' || password === '' || password.includes('\0'))
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `listen.users: the password of ${show(name)} must be a string that is not empty.`,
      );
  }
  return new Map(Object.entries(users as Record<string, string>));
}

export function checkAdvertise(advertise: unknown, what = 'listen.advertise'): ParsedAddress {
  const address = parseAddress(advertise);
  if (address === undefined) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `${what} must be a host name, or a host name and a port, such as 'kafka.example:9092'; got ${show(advertise)}.`,
    );
  }
  return address;
}
