import type { BrokerChange, QuorumStatus, RecoveryReport } from '../common/status-types.ts';
import type {
  AccessRules,
  BrokerEvent,
  ClusterNotification,
  TopicChange,
  TopicInfo,
} from '../shared/client-messages.ts';

/** Receives the broker and topic events that clients need, and those that need an operator's attention. */
export interface ClusterListener {
  /** An incarnation of a broker has exited. Its pending requests get no response. */
  brokerEnded(broker: number, incarnation: number, cause: Error): void;
  /** The broker hangs, and others lead in its place. It may respond to pending requests late, or never. */
  brokerHangs?(broker: number, incarnation: number, cause: Error): void;
  /** Clients can now request a link to this broker. */
  brokerStarted(broker: number): void;
  /** This incarnation of the broker has disconnected one client, whose pending requests get no response. */
  clientDisconnected?(client: number, broker: number, incarnation: number, cause: Error): void;
  accessChanged?(rules: AccessRules): void;
  topicsChanged?(changed: readonly TopicInfo[], removed: readonly string[]): void;
  brokerChanged?(change: BrokerChange): void;
  corruptionFound?(report: RecoveryReport): void;
}

/** Turns broker and topic events into notifications for other threads and processes. */
export function clusterNotifications(
  coordinator: { readonly topicsVersion: number; readonly quorum: QuorumStatus },
  notify: (...notification: ClusterNotification) => void,
): Required<Omit<ClusterListener, 'brokerChanged' | 'corruptionFound'>> {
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
    clientDisconnected(client, broker, incarnation, cause) {
      announce({ what: 'disconnected', broker, incarnation, message: cause.message, client });
    },
    accessChanged(rules) {
      notify('access', rules);
    },
    topicsChanged(changed, removed) {
      const version = coordinator.topicsVersion;
      const { offset } = coordinator.quorum;
      for (const name of removed) announced.delete(name);
      notify('topics', { version, offset, changed: changed.map(changeOf), removed });
    },
  };
}
