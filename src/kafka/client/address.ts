import { formatAddress, parseAddress } from '../../engine/common/address.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import { FrameError } from '../protocol/frames.ts';

export interface BrokerAddress {
  readonly host: string;
  readonly port: number;
  /** The address as 'host:port', for error messages. */
  readonly name: string;
  /** The broker that advertised the address. Undefined for a bootstrap address. */
  readonly broker?: number | undefined;
}

const DEFAULT_PORT = 9092;
const EXAMPLE = "['127.0.0.1:9092']";

/** The hint for a connection that closes before any response. A broker does not say why it rejects a connection. */
export const CONNECTION_LIMIT_HINT =
  'The broker may also have reached a connection limit, such as max.connections.per.ip.';

/** The error code of a connection that closed during the TLS handshake. */
export const NO_TLS = 'NO_TLS';
const NO_TLS_REASON = 'does not speak TLS, and this client does. Leave the option tls out.';
const UNTRUSTED_REASON =
  'has a certificate that is not trusted here. Set tls.ca to that certificate, or to the one of its authority.';
/** Explanations of the error codes of Node.js and OpenSSL. */
const TLS_REASONS: Readonly<Record<string, string>> = {
  [NO_TLS]: `has closed the connection. If it does not speak TLS, leave the option tls out. ${CONNECTION_LIMIT_HINT}`,
  ERR_SSL_WRONG_VERSION_NUMBER: NO_TLS_REASON,
  ERR_SSL_PACKET_LENGTH_TOO_LONG: NO_TLS_REASON,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED_REASON,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED_REASON,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED_REASON,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED_REASON,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED_REASON,
  CERT_HAS_EXPIRED: 'has a certificate that has expired. It needs a new one.',
  CERT_NOT_YET_VALID: 'has a certificate that is not valid yet. Check the clocks.',
  ERR_TLS_CERT_ALTNAME_INVALID:
    'has a certificate for other host names. Connect to one of those, or let the certificate name this one.',
  ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED: 'asks clients for a certificate. Set tls.cert and tls.key.',
};

export function addressOf(host: string, port: number, broker?: number): BrokerAddress {
  return { host, port, broker, name: formatAddress(host, port) };
}

/**
 * Validates and parses the option `brokers`. Empty strings are ignored, because they come from unset
 * environment variables.
 */
export function checkAddresses(brokers: unknown): BrokerAddress[] {
  const named = Array.isArray(brokers) ? brokers.filter((each) => each !== '') : [];
  if (named.length === 0) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `brokers must be an array of addresses, such as ${EXAMPLE}; got ${show(brokers)}.`,
    );
  }
  return named.map((each) => {
    const parsed = parseAddress(each);
    if (parsed !== undefined) return addressOf(parsed.host, parsed.port ?? DEFAULT_PORT);
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `brokers must have addresses of the form 'host:port', such as ${EXAMPLE}; got ${show(each)}.`,
    );
  });
}

/**
 * Formats an address for an error message, with the broker that advertised it. This points to a common mistake with
 * containers: the client reaches the bootstrap address, but not the addresses that the brokers advertise.
 */
export function describeAddress({ name, broker }: BrokerAddress): string {
  return broker === undefined ? name : `${name} (announced by broker ${broker})`;
}

/**
 * Returns the error for one attempt that got no response. The message has no duration, because only the caller that
 * retries knows the total time.
 */
export function silenceError(address: BrokerAddress): TidemarkError {
  return new TidemarkError('BROKER_FAILED', `${describeAddress(address)} has not responded in time.`);
}

/** Returns a message that explains why a connection to this address closed. */
export function reasonOf(brokerAddress: BrokerAddress, cause: unknown): string {
  const address = describeAddress(brokerAddress);
  if (cause instanceof FrameError && cause.speaks === 'TLS')
    return `${address} speaks TLS, and this client does not. Set the option tls.`;
  if (cause instanceof FrameError && cause.speaks === 'HTTP')
    return `${address} speaks HTTP, and not the protocol of Kafka.`;
  if (cause instanceof FrameError || cause instanceof MalformedMessageError)
    return `${address} does not speak the protocol of Kafka: ${cause.message}`;
  if (cause === undefined) return `${address} has closed the connection.`;
  const { code, message } = cause as NodeJS.ErrnoException;
  if (code === 'ECONNREFUSED') return `Nothing listens on ${address}.`;
  if (code !== undefined && Object.hasOwn(TLS_REASONS, code)) return `${address} ${TLS_REASONS[code]}`;
  if (code === 'ENOTFOUND') return `The host name of ${address} is not known here.`;
  return `The connection to ${address} has failed: ${code ?? message}.`;
}
