import { formatAddress, parseAddress } from '../../engine/common/address.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import { FrameError } from '../protocol/frames.ts';

export interface Address {
  readonly host: string;
  readonly port: number;
  /** 'host:port', for messages. */
  readonly name: string;
  /** The broker that has announced it. Undefined if the user has named it. */
  readonly broker?: number | undefined;
}

/** The default port of Kafka. */
const PORT_DEFAULT = 9092;
const EXAMPLE = "['127.0.0.1:9092']";

/** The code of a connection that has ended before the end of its TLS hand-shake. */
export const NO_TLS = 'NO_TLS';
const SPEAKS_NO_TLS = 'does not speak TLS, and this client does. Leave the option tls out.';
const IS_UNKNOWN =
  'has a certificate that is not trusted here. Set tls.ca to that certificate, or to the one of its authority.';
/** What the codes of Node.js and OpenSSL mean. */
const TLS_REASONS: Readonly<Record<string, string>> = {
  [NO_TLS]: SPEAKS_NO_TLS,
  ERR_SSL_WRONG_VERSION_NUMBER: SPEAKS_NO_TLS,
  ERR_SSL_PACKET_LENGTH_TOO_LONG: SPEAKS_NO_TLS,
  DEPTH_ZERO_SELF_SIGNED_CERT: IS_UNKNOWN,
  SELF_SIGNED_CERT_IN_CHAIN: IS_UNKNOWN,
  UNABLE_TO_GET_ISSUER_CERT: IS_UNKNOWN,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: IS_UNKNOWN,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: IS_UNKNOWN,
  CERT_HAS_EXPIRED: 'has a certificate that has expired. It needs a new one.',
  CERT_NOT_YET_VALID: 'has a certificate that is not valid yet. Check the clocks.',
  ERR_TLS_CERT_ALTNAME_INVALID:
    'has a certificate for other host names. Connect to one of those, or let the certificate name this one.',
  ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED: 'asks clients for a certificate. Set tls.cert and tls.key.',
};

export function addressOf(host: string, port: number, broker?: number): Address {
  return { host, port, broker, name: formatAddress(host, port) };
}

/** Empty texts come from variables of the environment that are not set, and count as missing. */
export function checkAddresses(brokers: unknown): Address[] {
  const named = Array.isArray(brokers) ? brokers.filter((each) => each !== '') : [];
  if (named.length === 0) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `brokers must be an array of addresses, such as ${EXAMPLE}; got ${show(brokers)}.`,
    );
  }
  return named.map((each) => {
    const parsed = parseAddress(each);
    if (parsed !== undefined) return addressOf(parsed.host, parsed.port ?? PORT_DEFAULT);
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `brokers must have addresses of the form 'host:port', such as ${EXAMPLE}; got ${show(each)}.`,
    );
  });
}

/** Why a connection to this address has ended, as a sentence. */
export function reasonOf({ name, broker }: Address, cause: unknown): string {
  // Clients that reach one broker may not reach the addresses that it announces: the usual trap with
  // containers.
  const address = broker === undefined ? name : `${name} (announced by broker ${broker})`;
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
