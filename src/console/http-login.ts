// Logs readers of the page in, as brokers do with their clients: with a password, a certificate, or not at
// all.
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { ClusterConfigDescription } from '../engine/common/cluster-config.ts';
import { type Acl, CLUSTER_RESOURCE } from '../engine/core/access/acl.ts';
import { Authorizer, authorizerSettings } from '../engine/core/access/authorizer.ts';
import { newUuid } from '../engine/platform/random.ts';
import { subjectOf } from '../engine/platform/tcp-server.ts';
import type { Authenticator } from '../engine/shared/control-messages.ts';

/** What logins need from their cluster. */
export interface HttpLoginHost {
  /** Whether readers need a user and a password. */
  readonly asksForLogin: boolean;
  /** Whether readers need a certificate. */
  readonly asksForCertificate: boolean;
  readonly config: ClusterConfigDescription;
  readonly authenticator: Authenticator;
  acls(): readonly Acl[];
}

export class HttpLogin {
  readonly #host: HttpLoginHost;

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
    const user = await this.#userOf(headers.authorization, socket);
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

  /**
   * Checks the header `authorization`, given as `sent`. Returns the user. Results are not cached: a right guess
   * would skip the wait of the wrong ones, so an attacker would not have to wait at all.
   */
  async #userOf(sent: string | undefined, socket: Socket): Promise<string | undefined> {
    const [user, secret] = partsOf(encodedIn(sent) ?? '');
    if (user === undefined) return undefined;
    const { authenticator } = this.#host;
    const attempt = { user, id: newUuid(), source: `/${socket.remoteAddress}`, secret };
    const cancel = (): void => authenticator.cancelLogin(attempt);
    socket.once('close', cancel);
    try {
      return (await authenticator.logIn(attempt)) === undefined ? undefined : user;
    } finally {
      socket.off('close', cancel);
    }
  }
}

function encodedIn(sent = ''): string | undefined {
  return /^Basic ([A-Za-z0-9+/=]{1,2000})$/i.exec(sent)?.[1];
}

/** Splits the decoded text into the user and the password. */
function partsOf(encoded: string): string[] {
  return /^([^:]+):(.+)$/s.exec(Buffer.from(encoded, 'base64').toString())?.slice(1) ?? [];
}
