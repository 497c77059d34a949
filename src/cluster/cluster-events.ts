import type { LocalSession } from '../engine/client/local/local-session.ts';
import type { ClusterListener } from '../engine/coordinator/cluster-listener.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import type { BrokerEvent, TopicChange, TopicInfo, TopicNotice } from '../engine/shared/client-messages.ts';

/** Links a session of this thread to the brokers, and passes the cluster's events on to it. */
export async function attachSession(coordinator: Coordinator, session: LocalSession): Promise<void> {
  const { attachments, arena, module, brokers } = coordinator;
  const attachment = await attachments.attach();
  const { client } = attachment;
  session.useMemory(arena, module, attachment);
  coordinator.listen({
    brokerEnded: (broker, incarnation, cause) => session.brokerEnded(broker, incarnation, cause),
    brokerHangs: (broker, incarnation, cause) => session.brokerHangs(broker, incarnation, cause),
    brokerStarted(broker) {
      // If the broker ends meanwhile, another event reports it, and so does its next start.
      attachments.link(client, broker).then(
        (endpoint) => session.brokerStarted(endpoint),
        () => undefined,
      );
    },
    linkCut(whose, broker, incarnation, cause) {
      if (whose === client) session.brokerEnded(broker, incarnation, cause);
    },
    topicsChanged: () => session.topicsChanged(),
  });
  // A broker that ended before the session listened was not reported.
  for (const { handle } of brokers.all) {
    if (!handle.hasEnded) continue;
    session.brokerEnded(handle.id, handle.incarnation, new Error('its thread ended during the start'));
  }
}

/** Turns events of brokers and topics into notices for other threads and processes. */
export function clusterNotices(
  coordinator: Pick<Coordinator, 'topicsVersion' | 'quorum'>,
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
