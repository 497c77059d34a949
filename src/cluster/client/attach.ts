import { types } from 'node:util';
import { KnownTopics } from '../../engine/client/local/known-topics.ts';
import { LocalSession, type ThreadSettings } from '../../engine/client/local/local-session.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { findKernels } from '../../engine/common/package-files.ts';
import { ArenaView } from '../../engine/shared/arena.ts';
import { AttachClient, type ClusterHandle } from '../../engine/shared/attach-channel.ts';
import type {
  Attachment,
  BrokerEvent,
  ClientEndpoint,
  NewProducer,
  TopicAnswer,
  TopicNotice,
} from '../../engine/shared/client-messages.ts';
import { ThreadClient } from './thread-client.ts';

/** What a client in another thread gets from the one that has started the cluster. */
export interface ThreadAttachment {
  readonly memory: WebAssembly.Memory;
  readonly module: WebAssembly.Module;
  readonly attachment: Attachment;
  readonly settings: ThreadSettings;
}

function requireShared(handle: ClusterHandle): void {
  // Messages to other processes and JSON copy the memory that the threads of one process share.
  if (types.isSharedArrayBuffer(handle.state?.buffer)) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    "This handle comes from another process, or was copied as JSON, and works only in worker threads of the process that started the cluster. Pass cluster.handle itself to the thread, as workerData or with postMessage. From another process, call connect({ dataDir }), or start the cluster with the option listen, and call connect({ brokers: ['127.0.0.1:9092'] }).",
  );
}

/** Connects the calling thread to a cluster that another thread of this process has started. */
export async function attach(handle: ClusterHandle, rack: string | undefined): Promise<ThreadClient> {
  requireShared(handle);
  findKernels();
  const topics = new KnownTopics();
  /** Notices that arrived before there was a session. */
  const early: (() => void)[] = [];
  let client: ThreadClient | undefined;
  let session: LocalSession | undefined;
  let number = 0;
  const channel = new AttachClient(handle, (name, argument) => {
    if (name === 'closing') {
      if (client === undefined) channel.close();
      else void client.abandon().then(() => channel.close());
      return;
    }
    const apply = (): void => {
      if (name === 'topics') topics.change(argument as TopicNotice);
      if (name === 'topics') session?.topicsChanged();
      if (name === 'broker') brokerChanged(argument as BrokerEvent);
    };
    if (client === undefined) early.push(apply);
    else apply();
  });
  const brokerChanged = (event: BrokerEvent): void => {
    const { broker, incarnation, what, message } = event;
    const isCut = what === 'cut' && event.client === number;
    if (what === 'ended' || isCut) session?.brokerEnded(broker, incarnation, new Error(message));
    if (what === 'hangs') session?.brokerHangs(broker, incarnation, new Error(message));
    if (what !== 'started' || client === undefined) return;
    // If the broker ends meanwhile, another event says so, and when it starts again.
    channel.ask('link', { client: number, broker }).then(
      (endpoint) => session?.brokerStarted(endpoint as ClientEndpoint),
      () => undefined,
    );
  };
  try {
    const { memory, module, attachment, settings } = (await channel.ask(
      'attach',
      channel.threadId,
    )) as ThreadAttachment;
    number = attachment.client;
    const metadata = metadataOver(channel, topics);
    session = new LocalSession(metadata, settings, rack);
    session.useMemory(new ArenaView(memory), module, attachment);
    client = new ThreadClient(session, channel, topics, number);
    for (const apply of early) apply();
    return client;
  } catch (error) {
    channel.close();
    throw error;
  }
}

function metadataOver(channel: AttachClient, topics: KnownTopics) {
  const find = (name: string): Promise<TopicAnswer> => channel.ask('topic', name) as Promise<TopicAnswer>;
  const provide = (name: string): Promise<TopicAnswer> =>
    channel.ask('provide', name) as Promise<TopicAnswer>;
  return {
    known: (name: string) => topics.get(name),
    find: (name: string) => topics.find(name, find),
    provide: (name: string) => topics.find(name, provide),
    names: () => channel.ask('admin', { type: 'list-topics' }) as Promise<string[]>,
    newProducerId: () => channel.ask('producer-id', undefined) as Promise<NewProducer>,
  };
}
