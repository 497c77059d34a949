// SCRAM (RFC 5802) as Kafka uses it: the credentials that a server stores, and the messages of both sides.
import type { ScramCredential, ScramMechanism } from '../../engine/common/types.ts';
import type { ScramChallenge, ScramProof } from '../../engine/shared/control-messages.ts';

/** Loads node:crypto on first use, because most brokers never handle a login. */
const crypto = (): typeof import('node:crypto') => process.getBuiltinModule('node:crypto');

interface Hash {
  readonly name: 'sha256' | 'sha512';
  readonly bytes: number;
}

const hashes: Readonly<Record<ScramMechanism, Hash>> = {
  'SCRAM-SHA-256': { name: 'sha256', bytes: 32 },
  'SCRAM-SHA-512': { name: 'sha512', bytes: 64 },
};

export const scramMechanisms = Object.keys(hashes) as readonly ScramMechanism[];

/** The iteration counts that Kafka accepts. Its tools use the minimum. */
export const MIN_ITERATIONS = 4_096;
export const MAX_ITERATIONS = 16_384;

/** Thrown if a SASL message is malformed, or if the broker's side of a login rejects the client. */
export class ScramError extends Error {}

/** Hashes a password. This takes a few milliseconds in the thread pool, which is what makes guessing slow. */
export function saltPassword(
  mechanism: ScramMechanism,
  password: string,
  salt: Uint8Array,
  iterations: number,
): Promise<Buffer> {
  const { name, bytes } = hashes[mechanism];
  return new Promise((resolve, reject) => {
    crypto().pbkdf2(password, salt, iterations, bytes, name, (error, salted) =>
      error === null ? resolve(salted) : reject(error),
    );
  });
}

/** Like saltPassword(), but blocks this thread, and does not depend on the thread pool. */
export function saltPasswordSync(
  mechanism: ScramMechanism,
  password: string,
  salt: Uint8Array,
  iterations: number,
): Buffer {
  const { name, bytes } = hashes[mechanism];
  return crypto().pbkdf2Sync(password, salt, iterations, bytes, name);
}

/** Salts and hashes a new password for each SCRAM mechanism. Brokers receive a new password in this form. */
export function saltedPasswords(password: string, salt: Uint8Array) {
  return Promise.all(
    scramMechanisms.map(async (mechanism) => {
      const saltedPassword = await saltPassword(mechanism, password, salt, MIN_ITERATIONS);
      return { mechanism, salt, iterations: MIN_ITERATIONS, saltedPassword };
    }),
  );
}

export function credentialOf(
  mechanism: ScramMechanism,
  saltedPassword: Uint8Array,
  salt: Uint8Array,
  iterations: number,
): ScramCredential {
  const clientKey = hmac(mechanism, saltedPassword, 'Client Key');
  return {
    mechanism,
    salt: Buffer.from(salt).toString('base64'),
    iterations,
    storedKey: hashOf(mechanism, clientKey).toString('base64'),
    serverKey: hmac(mechanism, saltedPassword, 'Server Key').toString('base64'),
  };
}

let lastCheck: Promise<unknown> = Promise.resolve();

/**
 * Checks a plaintext password. The checks run one at a time, or unauthenticated clients could fill the thread pool,
 * which the application needs too. The check for an unknown user waits in the same queue, but hashes nothing, so
 * made-up names do not delay other logins.
 */
export function verifyPassword(credential: ScramCredential | undefined, password: string): Promise<boolean> {
  const checked = lastCheck.then(() => credential !== undefined && check(credential, password));
  lastCheck = checked.catch(() => undefined);
  return checked;
}

async function check(credential: ScramCredential, password: string): Promise<boolean> {
  const { mechanism, salt, iterations, storedKey } = credential;
  const saltBytes = Buffer.from(salt, 'base64');
  const salted = await saltPassword(mechanism, password, saltBytes, iterations);
  return safeEqual(credentialOf(mechanism, salted, saltBytes, iterations).storedKey, storedKey);
}

export interface ClientFirst {
  readonly user: string;
  readonly nonce: string;
  /** The header that the client's last message has to repeat. */
  readonly header: string;
  readonly bare: string;
}

/** Matches the client-first message. It must start with `n` or `y`, which mean that channel binding is not used. */
const CLIENT_FIRST = /^([ny],(?:a=[^,]*)?,)(n=([^,]+),r=([\x21-\x2b\x2d-\x7e]+)(?:,.*)?)$/s;
const CLIENT_FINAL = /^(c=([^,]+),r=([^,]+)(?:,.*)?),p=([A-Za-z0-9+/=]+)$/s;
const SERVER_FIRST = /^r=([\x21-\x2b\x2d-\x7e]+),s=([A-Za-z0-9+/=]+),i=(\d{1,7})(?:,.*)?$/s;

export function readClientFirst(message: string): ClientFirst {
  const [, header, bare, name, nonce] = CLIENT_FIRST.exec(message) ?? [];
  if (nonce === undefined) throw new ScramError('The first SCRAM message of the client is malformed.');
  return { user: name.replaceAll('=2C', ',').replaceAll('=3D', '='), nonce, header, bare };
}

/** The server's side of a login, from the client's first message on. */
export class ScramServer {
  /** The server-first message. */
  readonly first: string;
  readonly #client: ClientFirst;
  readonly #nonce: string;
  readonly #mechanism: ScramMechanism;

  constructor(
    mechanism: ScramMechanism,
    client: ClientFirst,
    { salt, iterations }: ScramChallenge,
    nonce: string,
  ) {
    this.#mechanism = mechanism;
    this.#client = client;
    this.#nonce = client.nonce + nonce;
    this.first = `r=${this.#nonce},s=${salt},i=${iterations}`;
  }

  get user(): string {
    return this.#client.user;
  }

  /** Reads the client-final message. */
  readProof(message: string): ScramProof {
    const [, withoutProof, binding, nonce, clientProof] = CLIENT_FINAL.exec(message) ?? [];
    const header = Buffer.from(this.#client.header).toString('base64');
    if (clientProof === undefined || binding !== header || nonce !== this.#nonce)
      throw new ScramError('The last SCRAM message of the client is malformed.');
    const authMessage = `${this.#client.bare},${this.first},${withoutProof}`;
    return { mechanism: this.#mechanism, authMessage, clientProof };
  }
}

/**
 * Verifies the client's proof. Returns undefined if the password is wrong. Otherwise returns the server-final message,
 * which proves to the client that the server has the user's credential.
 */
export function verifyProof(
  { mechanism, storedKey, serverKey }: ScramCredential,
  { authMessage, clientProof }: ScramProof,
): string | undefined {
  const signature = hmac(mechanism, Buffer.from(storedKey, 'base64'), authMessage);
  const clientKey = xor(Buffer.from(clientProof, 'base64'), signature);
  if (!safeEqual(hashOf(mechanism, clientKey).toString('base64'), storedKey)) return undefined;
  return `v=${hmac(mechanism, Buffer.from(serverKey, 'base64'), authMessage).toString('base64')}`;
}

/** The client's side of a login. */
export class ScramClient {
  readonly first: string;
  readonly #mechanism: ScramMechanism;
  readonly #password: string;
  readonly #nonce: string;
  readonly #bare: string;
  #expected = '';

  constructor(mechanism: ScramMechanism, user: string, password: string, nonce: string) {
    this.#mechanism = mechanism;
    this.#password = password;
    this.#nonce = nonce;
    this.#bare = `n=${user.replaceAll('=', '=3D').replaceAll(',', '=2C')},r=${nonce}`;
    this.first = `n,,${this.#bare}`;
  }

  /** Returns the client-final message. */
  async prove(serverFirst: string): Promise<string> {
    const [, nonce = '', salt, iterations] = SERVER_FIRST.exec(serverFirst) ?? [];
    // Reject a low iteration count, which would make it easier for a rogue server to crack the password from the proof.
    if (!nonce.startsWith(this.#nonce) || nonce === this.#nonce || Number(iterations) < MIN_ITERATIONS)
      throw new ScramError('The first SCRAM message of the server is malformed.');
    const mechanism = this.#mechanism;
    const saltBytes = Buffer.from(salt, 'base64');
    const salted = await saltPassword(mechanism, this.#password, saltBytes, Number(iterations));
    const withoutProof = `c=${Buffer.from('n,,').toString('base64')},r=${nonce}`;
    const authMessage = `${this.#bare},${serverFirst},${withoutProof}`;
    const clientKey = hmac(mechanism, salted, 'Client Key');
    const signature = hmac(mechanism, hashOf(mechanism, clientKey), authMessage);
    const serverKey = hmac(mechanism, salted, 'Server Key');
    this.#expected = `v=${hmac(mechanism, serverKey, authMessage).toString('base64')}`;
    return `${withoutProof},p=${xor(clientKey, signature).toString('base64')}`;
  }

  /** Whether the server has proved that it has the user's credential. */
  verifyServer(serverFinal: string): boolean {
    return this.#expected !== '' && safeEqual(serverFinal, this.#expected);
  }
}

function hmac(mechanism: ScramMechanism, key: Uint8Array, text: string): Buffer {
  return crypto().createHmac(hashes[mechanism].name, key).update(text).digest();
}

function hashOf(mechanism: ScramMechanism, bytes: Uint8Array): Buffer {
  return crypto().createHash(hashes[mechanism].name).update(bytes).digest();
}

function xor(one: Uint8Array, other: Uint8Array): Buffer {
  return Buffer.from(one.map((byte, n) => byte ^ other[n]));
}

/** Compares in constant time. */
function safeEqual(one: string, other: string): boolean {
  const [a, b] = [Buffer.from(one), Buffer.from(other)];
  return a.length === b.length && crypto().timingSafeEqual(a, b);
}
