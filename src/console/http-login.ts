// Logs readers of the page in, as brokers do with their clients: with a password, a certificate, or not at
// all.
import { createHash } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { TLSSocket } from 'node:tls';
import type { ClusterConfigDescription } from '../engine/common/cluster-config.ts';
import type { ScramCredential } from '../engine/common/types.ts';
import { type Acl, CLUSTER_RESOURCE } from '../engine/core/access/acl.ts';
import { Authorizer, authorizerSettings } from '../engine/core/access/authorizer.ts';
import { systemClock } from '../engine/platform/clock.ts';
import { subjectOf } from '../engine/platform/tcp-server.ts';
import { FAILURE_DELAY_MS, FailedLogins } from '../kafka/security/failed-logins.ts';
import { verifyPassword } from '../kafka/security/scram.ts';

/** Browsers send the password with each request. It is checked again after this time. */
const LOGIN_CACHE_MS = 60_000;
const MAX_CACHED_LOGINS = 1_000;

/** What logins need from their cluster. */
export interface HttpLoginHost {
  /** Whether readers need a user and a password. */
  readonly asksForLogin: boolean;
  /** Whether readers need a certificate. */
  readonly asksForCertificate: boolean;
  readonly config: ClusterConfigDescription;
  credentialOf(user: string): Promise<ScramCredential>;
  acls(): readonly Acl[];
}

export class HttpLogin {
  readonly #host: HttpLoginHost;
  readonly #failures = new FailedLogins();
  /** Maps the hash of what a browser has sent to the time until which its login counts. */
  readonly #known = new Map<string, number>();

  constructor(host: HttpLoginHost) {
    this.#host = host;
  }

  get asksForLogin(): boolean {
    return this.#host.asksForLogin;
  }

  get identifiesUsers(): boolean {
    return this.#host.asksForLogin || this.#host.asksForCertificate;
  }

  /** Returns the reader's principal as Kafka writes it. Undefined if the reader is not known. */
  async principalOf({ headers, socket }: IncomingMessage): Promise<string | undefined> {
    const { asksForCertificate, asksForLogin } = this.#host;
    const subject = asksForCertificate ? subjectOf(socket as TLSSocket) : undefined;
    if (asksForCertificate && subject === undefined) return undefined;
    if (!asksForLogin) return `User:${subject ?? 'ANONYMOUS'}`;
    const user = await this.#userOf(headers.authorization, socket.remoteAddress ?? '');
    return user && `User:${user}`;
  }

  /**
   * Whether a reader has a permission on the cluster. It takes 'describe' to see the names of all topics and
   * groups, and 'alter' to see all records and stop brokers, as the page does.
   */
  allows(principal: string, address: string, operation: 'describe' | 'alter'): boolean {
    const authorizer = new Authorizer(this.#host.acls(), authorizerSettings(this.#host.config));
    // Access rules name hosts without the prefix that IPv6 puts before an IPv4 address.
    const host = address.replace(/^::ffff:(?=\d+\.)/, '');
    return authorizer.allows(principal, host, operation, 'cluster', CLUSTER_RESOURCE);
  }

  /** Checks the header `authorization`, given as `sent`. Returns the user. */
  async #userOf(sent: string | undefined, address: string): Promise<string | undefined> {
    const encoded = encodedIn(sent);
    if (encoded === undefined) return undefined;
    const hash = createHash('sha256').update(encoded).digest('base64');
    const beganAtMs = systemClock.nowMs();
    const [user, password] = partsOf(encoded);
    if ((this.#known.get(hash) ?? 0) > beganAtMs) return user;
    const isBlocked = (): boolean => this.#failures.isBlocked(address, user, beganAtMs);
    if (user !== undefined && !isBlocked()) {
      const isValid = await verifyPassword(await this.#host.credentialOf(user), password);
      // Many requests may have begun before the first one failed, so check the failures again.
      if (isValid && !isBlocked()) {
        if (this.#known.size >= MAX_CACHED_LOGINS) this.#known.clear();
        this.#known.set(hash, beganAtMs + LOGIN_CACHE_MS);
        this.#failures.succeeded(address, user);
        return user;
      }
      if (!isBlocked()) this.#failures.add(address, user, beganAtMs);
    }
    const restMs = Math.max(0, beganAtMs + FAILURE_DELAY_MS - systemClock.nowMs());
    await new Promise<void>((resolve) => systemClock.schedule(restMs, resolve));
    return undefined;
  }
}

function encodedIn(sent = ''): string | undefined {
  return /^Basic ([A-Za-z0-9+/=]{1,2000})$/i.exec(sent)?.[1];
}

/** Splits the decoded text into the user and the password. */
function partsOf(encoded: string): string[] {
  return /^([^:]+):(.+)$/s.exec(Buffer.from(encoded, 'base64').toString())?.slice(1) ?? [];
}
