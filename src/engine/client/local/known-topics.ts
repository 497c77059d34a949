import {
  type TopicAnswer,
  type TopicChange,
  type TopicInfo,
  type TopicNotice,
  withChange,
} from '../../shared/client-messages.ts';

const TRIES_MAX = 5;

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
