import { setTimeout as sleep } from 'node:timers/promises';
import { consumerGroupHeartbeat, findCoordinator } from '../src/groups/protocol/groups.ts';
import { Cluster } from '../src/index.ts';
import { WireClient } from '../test/threads/wire-client.ts';
import { rejectArguments } from './options.ts';
import { median } from './statistics.ts';

rejectArguments(`npm run bench -- rebalance

Measures how long 100 consumers take to share out 1,000 partitions again when one of them leaves or joins: with
Tidemark's consumers, which use the classic protocol, and with members that send the heartbeats of the newer one.
It takes no arguments.`);

const MEMBERS = 100;
const PARTITIONS = 1_000;
const ROUNDS = 9;
const LIMIT_MS = 60_000;
const TOPIC = 'shared';
const PAUSE_MS = 1_000;
/** The pause between retries while there is no coordinator yet. */
const RETRY_MS = 20;

interface Member {
  readonly partitions: readonly number[];
  close(): Promise<unknown>;
}

interface Kind {
  readonly name: string;
  join(cluster: Cluster, n: number): Promise<Member>;
}

const kinds: readonly Kind[] = [
  {
    name: 'classic protocol',
    async join(cluster) {
      const consumer = cluster.consumer({ group: 'classic', topics: TOPIC });
      void consumer.run(() => undefined).catch(() => undefined);
      return {
        get partitions() {
          return consumer.assignment.map(({ partition }) => partition);
        },
        close: () => consumer.close(),
      };
    },
  },
  { name: 'newer protocol', join: (cluster, n) => HeartbeatMember.join(cluster, `member ${n}`) },
];

/** Sends heartbeats as Kafka's clients do: when they are due, and at once when it has given partitions up. */
class HeartbeatMember implements Member {
  partitions: readonly number[] = [];
  readonly #client: WireClient;
  readonly #memberId: string;
  #epoch = 0;
  #topicId = '';
  #isOver = false;
  #running: Promise<void> = Promise.resolve();

  private constructor(client: WireClient, memberId: string) {
    this.#client = client;
    this.#memberId = memberId;
  }

  static async join(cluster: Cluster, memberId: string): Promise<Member> {
    const any = await WireClient.connect(cluster.addresses[0]);
    let nodeId = -1;
    while (nodeId === -1) {
      const { coordinators } = await any.ask(findCoordinator, 4, { coordinatorKeys: ['newer'] });
      nodeId = coordinators[0].nodeId;
      if (nodeId === -1) await sleep(RETRY_MS);
    }
    await any.close();
    const member = new HeartbeatMember(await WireClient.connect(cluster.addresses[nodeId - 1]), memberId);
    member.#running = member.#run();
    return member;
  }

  async close(): Promise<void> {
    this.#isOver = true;
    await this.#running;
    await this.#beat({ memberEpoch: -1 });
    await this.#client.close();
  }

  async #run(): Promise<void> {
    while (!this.#isOver) {
      const isNew = this.#epoch === 0;
      const { errorCode, memberEpoch, heartbeatIntervalMs, assignment } = await this.#beat({
        memberEpoch: this.#epoch,
        ...(isNew ? { rebalanceTimeoutMs: 60_000, subscribedTopicNames: [TOPIC] } : {}),
        topicPartitions:
          this.partitions.length === 0 ? [] : [{ topicId: this.#topicId, partitions: [...this.partitions] }],
      });
      if (errorCode !== 0) {
        // The coordinator is being loaded.
        await sleep(RETRY_MS);
        continue;
      }
      this.#epoch = memberEpoch;
      const before = this.partitions;
      if (assignment !== null) {
        const [topic] = assignment.topicPartitions;
        this.#topicId = topic?.topicId ?? this.#topicId;
        this.partitions = topic?.partitions ?? [];
      }
      if (before.every((partition) => this.partitions.includes(partition))) await sleep(heartbeatIntervalMs);
    }
  }

  #beat(request: object) {
    return this.#client.ask(consumerGroupHeartbeat, 1, {
      groupId: 'newer',
      memberId: this.#memberId,
      ...request,
    });
  }
}

/** Resolves to the time until each partition has one member, and each member its share. */
async function settled(members: readonly Member[], startedMs = performance.now()): Promise<number> {
  const share = Math.floor(PARTITIONS / members.length);
  for (;;) {
    const sizes = members.map(({ partitions }) => partitions.length);
    const sum = sizes.reduce((all, size) => all + size, 0);
    if (sum === PARTITIONS && Math.min(...sizes) >= share) return performance.now() - startedMs;
    if (performance.now() - startedMs > LIMIT_MS) throw new Error(`the group does not settle: ${sizes}`);
    await sleep(5);
  }
}

async function measure(change: () => Promise<readonly Member[]>): Promise<string> {
  const times: number[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    await sleep(PAUSE_MS);
    times.push(await settled(await change()));
  }
  return `${median(times).toFixed(0)} ms, at worst ${Math.max(...times).toFixed(0)} ms`;
}

async function run({ name, join }: Kind): Promise<void> {
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory', listen: { port: 0 } });
  await cluster.admin.createTopic(TOPIC, { partitions: PARTITIONS });
  const startedMs = performance.now();
  const members = await Promise.all(Array.from({ length: MEMBERS }, (_, n) => join(cluster, n)));
  const begunMs = await settled(members, startedMs);
  const leaving = await measure(async () => {
    await members.shift()?.close();
    return members;
  });
  const joining = await measure(async () => {
    members.push(await join(cluster, MEMBERS + members.length));
    return members;
  });
  console.log(
    `${name}: ${MEMBERS} begin in ${begunMs.toFixed(0)} ms; one leaves: ${leaving}; one joins: ${joining}`,
  );
  await Promise.all(members.map((member) => member.close()));
  await cluster.close();
}

for (const kind of kinds) await run(kind);
