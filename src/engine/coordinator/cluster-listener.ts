import type { BrokerChange, QuorumStatus, RecoveryReport } from '../common/status-types.ts';
import type { BrokerEvent, TopicChange, TopicInfo, TopicNotice } from '../shared/client-messages.ts';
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

/** Turns events of brokers and topics into notices for other threads and processes. */
export function clusterNotices(
  coordinator: { readonly topicsVersion: number; readonly quorum: QuorumStatus },
  notify: (name: string, argument: unknown) => void,
): Required<Omit<ClusterListener, 'brokerChanged' | 'damaged' | 'warned'>> {
  /** The topics as they were last announced. */
  const announced = new Map<string, TopicInfo>();
  const changeOf = (topic: TopicInfo): TopicChange => {
    const { partitions, ...rest } = topic;
    const before = announced.get(topic.name)?.partitions ?? [];
    announced.set(topic.name, topic);
    // A partition's info is never modified, only replaced, so comparing references finds the changes.
    return { ...rest, changed: partitions.filter((info, n) => info !== before[n]) };
  };
  const announce = (event: BrokerEvent): void => notify('broker', event);
  return {
    brokerEnded(broker, incarnation, cause) {
      announce({ what: 'ended', broker, incarnation, message: cause.message });
    },
    brokerHangs(broker, incarnation, cause) {
      announce({ what: 'hangs', broker, incarnation, message: cause.message });
    },
    brokerStarted(broker) {
      announce({ what: 'started', broker, incarnation: 0, message: '' });
    },
    linkCut(whose, broker, incarnation, cause) {
      announce({ what: 'cut', broker, incarnation, message: cause.message, client: whose });
    },
    accessChanged(rules) {
      notify('access', rules);
    },
    topicsChanged(changed, removed) {
      const version = coordinator.topicsVersion;
      const { offset } = coordinator.quorum;
      for (const name of removed) announced.delete(name);
      const notice: TopicNotice = { version, offset, changed: changed.map(changeOf), removed };
      notify('topics', notice);
    },
  };
}
