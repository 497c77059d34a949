import { types } from 'node:util';
import { LocalSession, type ThreadSettings } from '../../engine/client/local/local-session.ts';
import type { Session } from '../../engine/client/session.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { findKernels } from '../../engine/common/package-files.ts';
import type { ClusterStatus } from '../../engine/common/status-types.ts';
import { ArenaView } from '../../engine/shared/arena.ts';
import { AttachClient, type ClusterHandle } from '../../engine/shared/attach-channel.ts';
import {
  type Attachment,
  type BrokerEvent,
  type ClientEndpoint,
  type NewProducer,
  type TopicAnswer,
  type TopicChange,
  type TopicInfo,
  type TopicNotice,
  withChange,
} from '../../engine/shared/client-messages.ts';
import { Client } from './client.ts';

const TRIES_MAX = 5;

/** A client of a cluster that another thread of this process has started. */
export class ThreadClient extends Client {
  readonly #channel: AttachClient;
  readonly #topics: KnownTopics;
  readonly #number: number;

  /** @internal */
  constructor(session: Session, channel: AttachClient, topics: KnownTopics, number: number) {
    super(session, (request) => channel.ask('admin', request));
    this.#channel = channel;
    this.#topics = topics;
    this.#number = number;
  }

  /** The last entry of the metadata log that this thread has heard of; 0 before the first notice. */
  get metadataOffset(): number {
    return this.#topics.offset;
  }

  async status(): Promise<ClusterStatus> {
    return (await this.#channel.ask('status', undefined)) as ClusterStatus;
  }

  protected override async leave(): Promise<void> {
    // This fails if the cluster has closed meanwhile, and with it the memory of this client.
    await this.#channel.ask('detach', this.#number).catch(() => undefined);
    this.#channel.close();
  }
}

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

/** The topics that an attached thread has asked for. Notices from the cluster keep them up to date. */
export class KnownTopics {
  readonly #byName = new Map<string, TopicInfo>();
  #version = 0;
  #offset = 0;

  /** The last entry of the metadata log that this thread has heard of. */
  get offset(): number {
    return this.#offset;
  }

  get(name: string): TopicInfo | undefined {
    return this.#byName.get(name);
  }

  /** Asks again if a notice that arrived meanwhile is newer than the answer. */
  async find(name: string, ask: (name: string) => Promise<TopicAnswer>): Promise<TopicInfo | undefined> {
    let answer = await ask(name);
    for (let tries = 1; answer.version < this.#version && tries < TRIES_MAX; tries++)
      answer = await ask(name);
    if (answer.topic !== undefined) this.#byName.set(name, answer.topic);
    return answer.topic;
  }

  change({ version, offset, changed, removed }: TopicNotice): void {
    this.#version = version;
    this.#offset = offset;
    for (const topic of changed) this.#update(topic);
    for (const name of removed) this.#byName.delete(name);
  }

  /** Notices arrive in order, and none is lost: partitions that a notice does not name have not changed. */
  #update(change: TopicChange): void {
    const known = this.#byName.get(change.name);
    if (known !== undefined) this.#byName.set(change.name, withChange(known, change));
  }
}
