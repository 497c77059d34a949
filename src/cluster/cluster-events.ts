import type { LocalSession } from '../client/local/local-session.ts';
import type { ClusterListener } from '../coordinator/cluster-listener.ts';
import type { Coordinator } from '../coordinator/coordinator.ts';
import type { AttachServer } from '../shared/attach-channel.ts';
import type { BrokerEvent, TopicChange, TopicInfo, TopicNotice } from '../shared/client-messages.ts';

/** Passes events of brokers and topics on to the session of this thread, and to all attached threads. */
export function clusterEvents(
  coordinator: Coordinator,
  session: LocalSession,
  client: number,
  server: AttachServer,
): ClusterListener {
  /** The topics as they were last announced. */
  const announced = new Map<string, TopicInfo>();
  const changeOf = (topic: TopicInfo): TopicChange => {
    const { partitions, ...rest } = topic;
    const before = announced.get(topic.name)?.partitions ?? [];
    announced.set(topic.name, topic);
    // A partition's info is never modified, only replaced, so comparing references finds the changes.
    return { ...rest, changed: partitions.filter((info, n) => info !== before[n]) };
  };
  const announce = (event: BrokerEvent): void => server.notify('broker', event);
  return {
    brokerEnded(broker, incarnation, cause) {
      session.brokerEnded(broker, incarnation, cause);
      announce({ what: 'ended', broker, incarnation, message: cause.message });
    },
    brokerHangs(broker, incarnation, cause) {
      session.brokerHangs(broker, incarnation, cause);
      announce({ what: 'hangs', broker, incarnation, message: cause.message });
    },
    brokerStarted(broker) {
      announce({ what: 'started', broker, incarnation: 0, message: '' });
      // If the broker ends meanwhile, another event reports it, and so does its next start.
      coordinator.attachments.link(client, broker).then(
        (endpoint) => session.brokerStarted(endpoint),
        () => undefined,
      );
    },
    linkCut(whose, broker, incarnation, cause) {
      if (whose === client) session.brokerEnded(broker, incarnation, cause);
      else announce({ what: 'cut', broker, incarnation, message: cause.message, client: whose });
    },
    accessChanged(rules) {
      server.notify('access', rules);
    },
    topicsChanged(changed, removed) {
      const version = coordinator.topicsVersion;
      const { offset } = coordinator.quorum;
      for (const name of removed) announced.delete(name);
      const notice: TopicNotice = { version, offset, changed: changed.map(changeOf), removed };
      server.notify('topics', notice);
      session.topicsChanged();
    },
  };
}
