// Generates a self-signed certificate (X.509, RFC 5280). Node.js can read certificates, but not create them.
import { createSign, generateKeyPairSync } from 'node:crypto';

export interface KeyPair {
  /** The certificate. Like the key, it is PEM text. */
  readonly cert: string;
  readonly key: string;
}

export interface CertificateOptions {
  /** The host names and IP addresses that the certificate is valid for. The first is also its common name. */
  readonly names: readonly string[];
  readonly fromMs: number;
  readonly untilMs: number;
  /** The serial number. It must be unique, because browsers reject a second certificate with the same number. */
  readonly serial: Uint8Array;
}

const SEQUENCE = 0x30;
const SET = 0x31;
const INTEGER = 0x02;
const BIT_STRING = 0x03;
const OCTET_STRING = 0x04;
const UTF8_STRING = 0x0c;
const UTC_TIME = 0x17;
const GENERALIZED_TIME = 0x18;
const VERSION_3 = Buffer.from('a003020102', 'hex');
const ECDSA_WITH_SHA256 = Buffer.from('300a06082a8648ce3d040302', 'hex');
const COMMON_NAME = Buffer.from('0603550403', 'hex');
const SERIAL_NUMBER = Buffer.from('0603550405', 'hex');
/**
 * The critical extension "basic constraints". It marks the certificate as a certificate authority, so that clients can
 * use it as a trusted root.
 */
const IS_AUTHORITY = Buffer.from('300f0603551d130101ff040530030101ff', 'hex');
const ALTERNATIVE_NAMES = Buffer.from('0603551d11', 'hex');
const DNS_NAME = 0x82;
const IP_ADDRESS = 0x87;

export function selfSigned({ names, fromMs, untilMs, serial }: CertificateOptions): KeyPair {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const commonName = der(SEQUENCE, COMMON_NAME, der(UTF8_STRING, Buffer.from(names[0].slice(0, 64))));
  // Add the serial number to the subject, to make the subject unique. Clients look up an authority by its subject, so
  // if two clusters had the same subject, a client could trust only one of them.
  const number = der(
    SEQUENCE,
    SERIAL_NUMBER,
    der(UTF8_STRING, Buffer.from(Buffer.from(serial).toString('hex'))),
  );
  const subject = der(SEQUENCE, der(SET, commonName), der(SET, number));
  const alternatives = der(SEQUENCE, ...names.map(alternativeName));
  const extensions = der(
    SEQUENCE,
    IS_AUTHORITY,
    der(SEQUENCE, ALTERNATIVE_NAMES, der(OCTET_STRING, alternatives)),
  );
  const content = der(
    SEQUENCE,
    VERSION_3,
    // This first byte keeps the serial number positive.
    der(INTEGER, Buffer.of(0x01), serial),
    ECDSA_WITH_SHA256,
    subject,
    der(SEQUENCE, time(fromMs), time(untilMs)),
    subject,
    publicKey.export({ type: 'spki', format: 'der' }),
    der(0xa3, extensions),
  );
  const signature = createSign('sha256').update(content).sign(privateKey);
  const whole = der(SEQUENCE, content, ECDSA_WITH_SHA256, der(BIT_STRING, Buffer.of(0), signature));
  const lines = whole.toString('base64').match(/.{1,64}/g) ?? [];
  return {
    cert: ['-----BEGIN CERTIFICATE-----', ...lines, '-----END CERTIFICATE-----', ''].join('\n'),
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}

function alternativeName(name: string): Buffer {
  if (name.includes(':')) return der(IP_ADDRESS, ipv6Bytes(name));
  const isAddress = /^\d+(\.\d+){3}$/.test(name);
  return isAddress
    ? der(IP_ADDRESS, Buffer.from(name.split('.').map(Number)))
    : der(DNS_NAME, Buffer.from(name));
}

/** Returns the 16 bytes of an IPv6 address. The URL parser first normalizes the address to hexadecimal groups. */
function ipv6Bytes(address: string): Buffer {
  const [head, tail] = new URL(`http://[${address.replace(/%.*/, '')}]`).hostname.slice(1, -1).split('::');
  const groups = (text = ''): string[] => (text === '' ? [] : text.split(':'));
  const [before, after] = [groups(head), groups(tail)];
  const zeros = Array<string>(8 - before.length - after.length).fill('0');
  const hex = [...before, ...zeros, ...after].map((group) => group.padStart(4, '0')).join('');
  return Buffer.from(hex, 'hex');
}

/** Encodes a time without fractions of a second. Until 2049 the year has two digits. */
function time(ms: number): Buffer {
  const digits = new Date(ms).toISOString().replace(/[-:T]|\.\d+/g, '');
  return digits < '2050'
    ? der(UTC_TIME, Buffer.from(digits.slice(2)))
    : der(GENERALIZED_TIME, Buffer.from(digits));
}

/** Encodes a value of ASN.1: its tag, its length and its content. */
function der(tag: number, ...content: readonly Uint8Array[]): Buffer {
  const body = Buffer.concat(content);
  const { length } = body;
  if (length < 0x80) return Buffer.concat([Buffer.of(tag, length), body]);
  const bytes = length < 0x100 ? Buffer.of(0x81, length) : Buffer.of(0x82, length >> 8, length & 0xff);
  return Buffer.concat([Buffer.of(tag), bytes, body]);
}
