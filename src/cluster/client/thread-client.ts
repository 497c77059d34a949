import { types } from 'node:util';
import { watchDisk } from '../../engine/client/host-watch.ts';
import { LocalSession } from '../../engine/client/local/local-session.ts';
import type { ClientMetadata, Session } from '../../engine/client/session.ts';
import { runGuarded, TidemarkError } from '../../engine/common/errors.ts';
import type { ClusterStatus } from '../../engine/common/status-types.ts';
import { loadKernels } from '../../engine/platform/file-cache.ts';
import { systemPlatform } from '../../engine/platform/system.ts';
import { ArenaView } from '../../engine/shared/arena.ts';
import { AttachClient, type ClusterHandle } from '../../engine/shared/attach-channel.ts';
import {
  type BrokerEvent,
  type TopicInfo,
  type TopicNotification,
  type TopicResponse,
  withChange,
} from '../../engine/shared/client-messages.ts';
import type { Problem } from '../../monitor/problems.ts';
import type { ThreadCalls } from '../calls.ts';
import { Client } from './client.ts';

/** The maximum number of times that KnownTopics.find() requests a topic if the responses are already outdated. */
const MAX_ATTEMPTS = 5;

/** A client of a cluster that was started by another thread of this process. */
export class ThreadClient extends Client {
  readonly #channel: AttachClient<ThreadCalls>;
  readonly #topics: KnownTopics;
  readonly #clientId: number;

  /** @internal */
  constructor(session: Session, channel: AttachClient<ThreadCalls>, topics: KnownTopics, clientId: number) {
    super(session, (request) => channel.request('admin', request));
    this.#channel = channel;
    this.#topics = topics;
    this.#clientId = clientId;
  }

  /** The latest offset of the metadata log that this thread has seen; 0 before the first update. */
  get metadataOffset(): number {
    return this.#topics.offset;
  }

  status(): Promise<ClusterStatus> {
    return this.#channel.request('status');
  }

  /** @internal */
  problems(): Promise<Problem[]> {
    return this.#channel.request('problems');
  }

  protected override async leave(): Promise<void> {
    // The request fails if the cluster has closed in the meantime. That is harmless, because closing the cluster also
    // frees this client's memory.
    await this.#channel.request('detach', this.#clientId).catch(() => undefined);
    this.#channel.close();
  }
}

function requireShared(handle: ClusterHandle): void {
  // A handle that was sent through IPC or JSON has only a copy of its buffer, which is not shared memory.
  if (types.isSharedArrayBuffer(handle.state?.buffer)) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    "This handle comes from another process, or was copied as JSON, and works only in worker threads of the process that started the cluster. Pass cluster.handle itself to the thread, as workerData or with postMessage. From another process, call connect({ dataDir }), or start the cluster with the option listen, and call connect({ brokers: ['127.0.0.1:9092'] }).",
  );
}

/** Connects the calling thread to a cluster that was started by another thread of this process. */
export async function attach(
  handle: ClusterHandle,
  rack: string | undefined,
  platform = systemPlatform,
): Promise<ThreadClient> {
  requireShared(handle);
  loadKernels();
  const topics = new KnownTopics();
  /** Notifications that arrived before the session existed. */
  const pendingNotifications: (() => void)[] = [];
  let client: ThreadClient | undefined;
  let session: LocalSession | undefined;
  let clientId = 0;
  const channel = new AttachClient<ThreadCalls>(platform, handle, (name, argument) => {
    if (name === 'closing') {
      if (client === undefined) channel.close();
      else runGuarded(() => client?.abandon().then(() => channel.close()));
      return;
    }
    const apply = (): void => {
      if (name === 'broker') brokerChanged(argument);
      if (name !== 'topics') return;
      topics.applyUpdate(argument);
      session?.topicsChanged();
    };
    if (client === undefined) pendingNotifications.push(apply);
    else apply();
  });
  const brokerChanged = (event: BrokerEvent): void => {
    const { broker, incarnation, what, message } = event;
    const isDisconnected = what === 'disconnected' && event.client === clientId;
    if (what === 'ended' || isDisconnected) session?.brokerEnded(broker, incarnation, new Error(message));
    if (what === 'hangs') session?.brokerHangs(broker, incarnation, new Error(message));
    if (what !== 'started' || client === undefined) return;
    // The request fails if the broker stops in the meantime. Ignore that: its next 'started' event links it again.
    channel.request('link', { client: clientId, broker }).then(
      (endpoint) => session?.brokerStarted(endpoint),
      () => undefined,
    );
  };
  try {
    // On Node.js 26, a thread runs a full garbage collection whenever it receives the memory, because of its size.
    const { memory, module, attachment, deliveryTimeoutMs } = await channel.requestPrivately(
      'attach',
      channel.threadId,
    );
    clientId = attachment.client;
    session = new LocalSession(metadataOver(channel, topics), deliveryTimeoutMs, rack, platform);
    session.watch = watchDisk(platform.clock, () => channel.request('ping'));
    session.useMemory(new ArenaView(memory), module, attachment);
    client = new ThreadClient(session, channel, topics, clientId);
    for (const apply of pendingNotifications) apply();
    return client;
  } catch (error) {
    channel.close();
    throw error;
  }
}

function metadataOver(channel: AttachClient<ThreadCalls>, topics: KnownTopics): ClientMetadata {
  return {
    known: (name) => topics.get(name),
    find: (name) => topics.find(name, () => channel.request('topic', name)),
    provide: (name) => topics.find(name, () => channel.request('provide', name)),
    names: () => channel.request('admin', { type: 'list-topics' }) as Promise<string[]>,
    newProducerId: () => channel.request('producer-id'),
  };
}

/** An attached thread's cache of topic metadata. Notifications from the cluster keep it up to date. */
export class KnownTopics {
  readonly #byName = new Map<string, TopicInfo>();
  #version = 0;
  #offset = 0;

  /** The latest offset of the metadata log that this thread has seen. */
  get offset(): number {
    return this.#offset;
  }

  get(name: string): TopicInfo | undefined {
    return this.#byName.get(name);
  }

  /** Requests a topic, and caches it. Repeats the request if the response is older than the latest notification. */
  async find(name: string, request: () => Promise<TopicResponse>): Promise<TopicInfo | undefined> {
    let response = await request();
    for (let attempts = 1; response.version < this.#version && attempts < MAX_ATTEMPTS; attempts++)
      response = await request();
    if (response.topic !== undefined) this.#byName.set(name, response.topic);
    return response.topic;
  }

  applyUpdate({ version, offset, changed, removed }: TopicNotification): void {
    this.#version = version;
    this.#offset = offset;
    // A notification has only the partitions that changed. The other cached partitions are still current, because
    // notifications arrive in order and are never lost.
    for (const change of changed) {
      const known = this.#byName.get(change.name);
      if (known !== undefined) this.#byName.set(change.name, withChange(known, change));
    }
    for (const name of removed) this.#byName.delete(name);
  }
}
