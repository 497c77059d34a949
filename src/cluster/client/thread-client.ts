import type { KnownTopics } from '../../engine/client/local/known-topics.ts';
import type { Session } from '../../engine/client/session.ts';
import type { ClusterStatus } from '../../engine/common/status-types.ts';
import type { AttachClient } from '../../engine/shared/attach-channel.ts';
import { Client } from './client.ts';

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
