// Descriptions of the whole cluster, which the main thread sends to brokers that serve other processes.
import type { ClusterConfigDescription } from '../common/cluster-config.ts';
import type { BrokerEndpoint, ScramMechanism } from '../common/types.ts';
import type { Acl } from '../core/access/acl.ts';
import type { TlsKeys } from '../platform/tcp-server.ts';
import type { TopicInfo } from './client-messages.ts';

/** What each user may do. */
export interface AccessRules {
  readonly acls: readonly Acl[];
}

/** The cluster at the moment when a broker begins to listen. Notices report all later changes. */
export interface ClusterView {
  readonly clusterId: string;
  readonly config: ClusterConfigDescription;
  readonly brokers: readonly BrokerEndpoint[];
  readonly topics: readonly TopicInfo[];
  readonly access: AccessRules;
  /** The version of the topics. */
  readonly version: number;
}

/** The address on which a broker listens. Port 0 stands for any free one. */
export interface ListenAddress {
  readonly host: string;
  readonly port: number;
  /** Whether clients have to log in. */
  readonly asksForLogin?: boolean;
  /** Undefined: connections are not encrypted. */
  readonly tls?: TlsKeys | undefined;
  /** Default: CONNECTIONS_MAX. */
  readonly connectionsMax?: number;
}

/**
 * A broker's question to the main thread when a client logs in. It is answered with a ScramCredential even if
 * there is no such user.
 */
export interface CredentialRequest {
  readonly user: string;
  /** Undefined: any mechanism that the user has. */
  readonly mechanism: ScramMechanism | undefined;
}

/** The port on which a broker listens, or the system's error code if it cannot. */
export type ListenResult = { readonly port: number } | { readonly failure: string };
