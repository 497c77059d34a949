// A topic is recreated again and again, while a producer writes to it and `exactlyOnce` copies it with a backlog.
import type { BatchLink, OutboundBatch } from '../../../src/engine/client/link.ts';
import type { Session } from '../../../src/engine/client/session.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { TopicInfo } from '../../../src/engine/shared/client-messages.ts';
import { Consumer } from '../../../src/groups/client/consumer.ts';
import type { Cluster } from '../../../src/index.ts';
import { Producer } from '../../../src/transactions/client/producer.ts';
import type { Dice } from '../dice.ts';
import { committedValues } from '../scenarios/committed-values.ts';
import { nowMs, sleep } from '../scenarios/fixtures.ts';
import { intercept } from './application.ts';

const TOPIC = 'recreated';
const COPIES = 'copies';
const RECOVERY_LIMIT_MS = 60_000;

/** Resolves to how often the topic was recreated. */
export async function useRecreatedTopic(
  cluster: Cluster,
  session: Session,
  dice: Dice,
  endMs: number,
  violate: (invariant: string, detail: string) => void,
): Promise<number> {
  const remote = new RemoteView(session);
  const newProducer = () => new Producer(remote.session, { transactionTimeoutMs: 2_000 });
  let producer = newProducer();
  const options = { group: TOPIC, topics: TOPIC, sessionTimeoutMs: 2_000, maxBytes: 100 };
  const consumer = new Consumer(remote.session, options, () => undefined).on('warning', () => undefined);
  const running = consumer
    .run(
      async ({ value, offset }, output) => {
        output.send(COPIES, { value: `${value} ${offset}` });
        await pause(session.clock, dice.below(150));
      },
      { exactlyOnce: true },
    )
    .catch((error) => violate('A run outlasts its topic', `${error.stack}`));

  let recreated = 0;
  /** The value and offset of each acknowledged record in the current topic. */
  let acknowledged: string[] = [];
  const send = async (sender: Pick<Producer, 'send'>): Promise<string[]> => {
    // A broker takes only an equal record for a duplicate.
    const record = { partition: 0, value: `${recreated}` };
    const sent: string[] = [];
    for (let n = dice.below(6); n >= 0; n--) {
      sent.push(`${record.value} ${(await sender.send(TOPIC, record)).offset}`);
      await pause(session.clock, dice.below(30));
    }
    return sent;
  };

  for (; nowMs() < endMs; recreated++) {
    if (dice.percent(40)) {
      await producer.close();
      producer = newProducer();
    }
    remote.freeze();
    await recreate(cluster, 1 + dice.below(2));
    await session.metadata.find(TOPIC).catch(expectFailure);
    const refreshed = pause(session.clock, dice.below(60)).then(() => remote.refresh());
    const writes = [send(producer), producer.transaction(send)].map((each) => each.catch(expectFailure));
    acknowledged = (await Promise.all(writes)).flatMap((sent) => sent ?? []);
    if (new Set(acknowledged).size < acknowledged.length)
      violate('Each acknowledged record has its own offset', `${acknowledged}`);
    await refreshed;
    await sleep(dice.waitMs(200));
  }

  const limitMs = nowMs() + RECOVERY_LIMIT_MS;
  for (const value of acknowledged) {
    const isCopied = async () =>
      (await committedValues(cluster, COPIES).catch(expectFailure))?.includes(value);
    while (nowMs() < limitMs && !(await isCopied())) await sleep(200);
    if (nowMs() >= limitMs) violate('No input of a recreated topic is skipped', value);
  }
  await Promise.all([producer.close(), consumer.closeFully({}), running]);
  return recreated;
}

function expectFailure(error: unknown): undefined {
  if (!(error instanceof TidemarkError)) throw error;
}

async function recreate({ admin }: Cluster, partitions: number): Promise<void> {
  for (;;) {
    await admin.deleteTopic(TOPIC).catch(expectFailure);
    if (await admin.createTopic(TOPIC, { partitions }).then(() => true, expectFailure)) return;
    await sleep(100);
  }
}

/**
 * The simulator has no TCP. This view of a session has what matters of it here: its metadata can be stale, and a batch
 * goes to whichever topic has its name.
 */
class RemoteView {
  readonly session: Session;
  #frozen: TopicInfo | undefined;

  constructor(local: Session) {
    const metadata = intercept(local.metadata, (method, [name], call) =>
      method === 'known' && name === TOPIC ? (this.#frozen ?? call()) : call(),
    );
    const redirected = new WeakMap<OutboundBatch, OutboundBatch>();
    const byName = (link: BatchLink): BatchLink => ({
      produce: (batch) => {
        const stale = this.#frozen?.partitions.find(({ id }) => id === batch.partitionId);
        const current = stale && local.metadata.known(TOPIC)?.partitions[stale.partition];
        const sent = current ? override(batch, { partitionId: current.id, epoch: current.epoch }) : batch;
        redirected.set(batch, sent);
        link.produce(sent);
      },
      abandon: (batch) => link.abandon(redirected.get(batch) ?? batch),
    });
    const link = (broker: number): BatchLink | undefined => {
      const found = local.link(broker);
      return found && override(found, byName(found));
    };
    this.session = override(local, { metadata, link });
  }

  /** Hides the changes of the topic until refresh(). */
  freeze(): void {
    this.#frozen = this.session.metadata.known(TOPIC);
  }

  refresh(): void {
    this.#frozen = undefined;
    this.session.topicsChanged();
  }
}

function override<T extends object>(target: T, properties: object): T {
  const bound = intercept(target, (_method, _args, call) => call());
  return new Proxy(target, { get: (_, name) => Reflect.get(name in properties ? properties : bound, name) });
}
