import type { BrokerChange, RecoveryReport } from '../common/status-types.ts';
import type { TopicInfo } from '../shared/client-messages.ts';
import type { AccessRules } from '../shared/control-messages.ts';

/**
 * Tells clients what they have to know about brokers and topics, and operators what needs their attention.
 */
export interface ClusterListener {
  /** An incarnation of a broker has ended: requests that it has not answered stay unanswered. */
  brokerEnded(broker: number, incarnation: number, cause: Error): void;
  /** The broker hangs, and others lead in its place. It may answer open requests late, or never. */
  brokerHangs?(broker: number, incarnation: number, cause: Error): void;
  /** Clients can ask for a link to this broker. */
  brokerStarted(broker: number): void;
  /**
   * This incarnation of the broker has stopped listening to one client, and answers none of its open
   * requests.
   */
  linkCut?(client: number, broker: number, incarnation: number, cause: Error): void;
  accessChanged?(rules: AccessRules): void;
  topicsChanged?(changed: readonly TopicInfo[], removed: readonly string[]): void;
  brokerChanged?(change: BrokerChange): void;
  /** A broker has found damage in its files. */
  damaged?(report: RecoveryReport): void;
  /** Something else has happened that the user should know. */
  warned?(sentence: string): void;
}
