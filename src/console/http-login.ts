import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { Cluster } from '../cluster/cluster.ts';
import { CLUSTER_RESOURCE } from '../engine/core/access/acl.ts';
import { Authorizer, authorizerSettings } from '../engine/core/access/authorizer.ts';
import { newUuid } from '../engine/platform/random.ts';
import { subjectOf } from '../engine/platform/tcp-server.ts';
import { type ListenSettings, requiresClientCertificate } from '../kafka/main/listen-options.ts';

/** Authenticates HTTP users in the same way as the brokers' clients: by password, by certificate, or not at all. */
export class HttpLogin {
  readonly asksForLogin: boolean;
  readonly #asksForCertificate: boolean;
  readonly #cluster: Cluster;

  constructor(cluster: Cluster, listen: ListenSettings | undefined) {
    this.asksForLogin = listen?.users !== undefined;
    this.#asksForCertificate = listen !== undefined && requiresClientCertificate(listen);
    this.#cluster = cluster;
  }

  get identifiesUsers(): boolean {
    return this.asksForLogin || this.#asksForCertificate;
  }

  /** Returns the user's principal in Kafka's format, or undefined if authentication fails. */
  async principalOf({ headers, socket }: IncomingMessage): Promise<string | undefined> {
    const subject = this.#asksForCertificate ? subjectOf(socket as TLSSocket) : undefined;
    if (this.#asksForCertificate && subject === undefined) return undefined;
    if (!this.asksForLogin) return `User:${subject ?? 'ANONYMOUS'}`;
    const user = await this.#userOf(headers.authorization, socket);
    return user && `User:${user}`;
  }

  /**
   * Whether a user has a permission on the cluster. Metrics need 'describe', because they name all topics and groups.
   * The console needs 'alter', because it shows all records and can stop brokers.
   */
  allows(principal: string, address: string, operation: 'describe' | 'alter'): boolean {
    const { coordinator, config } = this.#cluster;
    const authorizer = new Authorizer(coordinator.image.acls(), authorizerSettings(config));
    // Access rules use plain IPv4 addresses, so remove the prefix of an IPv4-mapped IPv6 address.
    const host = address.replace(/^::ffff:(?=\d+\.)/, '');
    return authorizer.allows(principal, host, operation, 'cluster', CLUSTER_RESOURCE);
  }

  /**
   * Resolves to the user name if the Authorization header has valid credentials.
   *
   * After failed logins, the authenticator delays further attempts. Caching the results here would defeat that delay:
   * the correct password would succeed immediately, so an attacker would know that any delayed guess is wrong.
   */
  async #userOf(authorization: string | undefined, socket: Socket): Promise<string | undefined> {
    const [user, secret] = basicCredentials(authorization);
    if (user === undefined) return undefined;
    const { authenticator } = this.#cluster;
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

/** Returns the user and the password, or nothing if the header is not valid. */
function basicCredentials(authorization = ''): string[] {
  const encoded = /^Basic ([A-Za-z0-9+/=]{1,2000})$/i.exec(authorization)?.[1] ?? '';
  return /^([^:]+):(.+)$/s.exec(Buffer.from(encoded, 'base64').toString())?.slice(1) ?? [];
}
