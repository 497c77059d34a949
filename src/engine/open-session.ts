// Connects the two parts of the engine that run on the main thread: the coordinator and a client's session.
import { LocalSession } from './client/local/local-session.ts';
import type { ClientMetadata } from './client/session.ts';
import type { Coordinator } from './coordinator/coordinator.ts';

/** Opens a session for producers and reads on the coordinator's thread. Close it before the coordinator. */
export async function openLocalSession(
  coordinator: Coordinator,
  deliveryTimeoutMs: number,
  processes: NonNullable<ClientMetadata['processes']> = () => undefined,
): Promise<LocalSession> {
  const metadata: ClientMetadata = {
    known: (name) => coordinator.topics.get(name),
    find: async (name) => coordinator.topics.get(name),
    provide: (name) => coordinator.provisioner.getOrCreate(name),
    names: async () => coordinator.topicNames,
    newProducerId: () => coordinator.newProducerId(),
    processes,
  };
  const session = new LocalSession(metadata, deliveryTimeoutMs, undefined, coordinator.platform);
  try {
    await attachSession(coordinator, session);
    return session;
  } catch (error) {
    await session.close('cluster');
    throw error;
  }
}

/** Attaches a session of this thread to the brokers, and forwards the cluster's events to it. */
export async function attachSession(coordinator: Coordinator, session: LocalSession): Promise<void> {
  const { attachments, arena, module, brokers } = coordinator;
  const attachment = await attachments.attach();
  const { client } = attachment;
  session.useMemory(arena, module, attachment);
  const link = (broker: number): void => {
    // If the broker stops in the meantime, later events report that and its restart.
    attachments.link(client, broker).then(
      (endpoint) => session.brokerStarted(endpoint),
      () => undefined,
    );
  };
  coordinator.addListener({
    brokerEnded: (broker, incarnation, cause) => session.brokerEnded(broker, incarnation, cause),
    brokerHangs: (broker, incarnation, cause) => session.brokerHangs(broker, incarnation, cause),
    brokerStarted: link,
    clientDisconnected(whose, broker, incarnation, cause) {
      if (whose === client) session.brokerEnded(broker, incarnation, cause);
    },
    topicsChanged: () => session.topicsChanged(),
  });
  // Brokers that started before the listener was registered have not been reported.
  for (const { handle } of brokers.alive) if (session.link(handle.id) === undefined) link(handle.id);
}
