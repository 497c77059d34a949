import type { BrokerMetadataCache } from '../../../src/engine/broker/broker-services.ts';
import type { TidemarkError } from '../../../src/engine/common/errors.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { Authorizer } from '../../../src/engine/core/access/authorizer.ts';
import type { NewProducer, TopicInfo } from '../../../src/engine/shared/client-messages.ts';
import type { Line } from './sim-port.ts';
import type { Strand } from './strand.ts';

const RETRY_MS = 50;

/** The process of the main thread. Both are undefined before it has started. */
interface Startable {
  readonly coordinator: Coordinator | undefined;
  readonly main: Strand | undefined;
}

/** What a broker's thread knows of the cluster. The main thread's notifications and responses are late, and in order. */
export class SimDirectory implements BrokerMetadataCache {
  readonly clusterId = 'c';
  readonly hasMoved = false;
  readonly config = {};
  readonly brokers = new Map();
  readonly authorizer = new Authorizer([], { superUsers: [], isOpenWithoutRules: true });
  readonly topics: Map<string, TopicInfo>;
  readonly partitionCount = 0;
  readonly #coordinator: Coordinator;
  readonly #strand: Strand;
  readonly #main: Strand;
  readonly #toMain: Line;
  readonly #fromMain: Line;

  private constructor(
    coordinator: Coordinator,
    main: Strand,
    strand: Strand,
    newLine: (name: string) => Line,
  ) {
    this.#coordinator = coordinator;
    this.#main = main;
    this.#strand = strand;
    this.#toMain = newLine(`${strand.name} asks main`);
    this.#fromMain = newLine(`main to the directory of ${strand.name}`);
    this.topics = new Map(coordinator.topics);
    coordinator.addListener({
      brokerEnded: () => undefined,
      brokerHangs: () => undefined,
      brokerStarted: () => undefined,
      clientDisconnected: () => undefined,
      topicsChanged: (changed, removed) =>
        this.#deliver('topics', () => {
          for (const topic of changed) this.topics.set(topic.name, topic);
          for (const name of removed) this.topics.delete(name);
        }),
    });
  }

  static async open(
    process: Startable,
    strand: Strand,
    newLine: (name: string) => Line,
  ): Promise<SimDirectory> {
    for (;;) {
      const { coordinator, main } = process;
      if (coordinator !== undefined && main !== undefined)
        return new SimDirectory(coordinator, main, strand, newLine);
      await new Promise<void>((resolve) => strand.clock.schedule(RETRY_MS, resolve));
    }
  }

  topicById(id: string): TopicInfo | undefined {
    return [...this.topics.values()].find(({ topicId }) => topicId === id);
  }

  async find(name: string, partition = 0): Promise<TopicInfo | undefined> {
    const known = this.topics.get(name);
    if (known?.partitions[partition] !== undefined) return known;
    return this.#request('topic', async () => this.#coordinator.topics.get(name));
  }

  findOrCreate(name: string): Promise<TopicInfo | undefined> {
    return this.#request('provide', () => this.#coordinator.provisioner.getOrCreate(name));
  }

  get authenticator(): never {
    throw new Error('no client logs in to the simulated cluster');
  }

  administer(): never {
    throw new Error('no broker changes the simulated cluster');
  }

  newProducer(): Promise<NewProducer> {
    return this.#request('producer-id', () => this.#coordinator.newProducerId());
  }

  advertise(): void {
    // No client comes from another process.
  }

  close(): void {
    // The listener of a thread that has ended does nothing.
  }

  #request<T>(what: string, act: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#toMain.send(what, () =>
        this.#main.run(() => {
          act().then(
            (value) => this.#deliver(what, () => resolve(value)),
            (error: TidemarkError) => this.#deliver(what, () => reject(error)),
          );
        }),
      );
    });
  }

  #deliver(what: string, callback: () => void): void {
    this.#fromMain.send(what, () => this.#strand.run(callback));
  }
}
