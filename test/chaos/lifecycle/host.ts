// The process that holds the cluster: `node host.js DIRECTORY PORT`. It does what its parent asks, and can be killed at any
// moment.
import { Cluster, type DiskFault } from '../../../src/index.ts';
import { until } from '../../threads/fixtures.ts';
import { recordCrashes } from '../crashes.ts';
import { type CallName, calls, describeError } from './calls.ts';

recordCrashes(process.ppid);

const [, , dataDir, port] = process.argv;
// The clocks of clients and brokers step apart by hours.
const config = { 'broker.session.timeout.ms': 1_500, 'message.timestamp.after.max.ms': 86_400_000 };
const cluster = await Cluster.start({ brokers: 3, dataDir, listen: { port: Number(port) }, config });

/** What only the owner of a cluster can do. */
const ownerCalls = {
  addBroker: () => cluster.addBroker(),
  removeBroker: (id: number) => cluster.removeBroker(id, { reassign: true }),
  stopBroker: (id: number) => cluster.stopBroker(id),
  startBroker: (id: number) => cluster.startBroker(id),
  kill: (id: number) => cluster.faults.kill(id),
  pause: (id: number) => cluster.faults.pause(id),
  resume: (id: number) => cluster.faults.resume(id),
  restart: (id: number) => cluster.faults.restart(id),
  disk: (id: number, fault: DiskFault) => cluster.faults.disk(id, fault),
  close: () => cluster.close({ timeoutMs: 5_000 }),
  leaderOf: (topic: string, partition: number) =>
    cluster.status().topics.find(({ name }) => name === topic)?.partitions[partition].leader,
  /** Resolves once nothing needs attention, apart from jobs. */
  async untilWhole() {
    let problems: readonly string[] = [];
    await until('the cluster is whole', async () => {
      problems = (await cluster.problems())
        .filter(({ subject }) => subject !== 'queues')
        // A step of the clock leaves records whose timestamps are hours ahead.
        .filter(({ message }) => !message.includes('timestamp in the future'))
        .map(({ message }) => message);
      return problems.length === 0;
    }).catch((error: Error) => {
      throw new Error([error.message, ...problems].join(' '));
    });
  },
};

export type OwnerCallName = keyof typeof ownerCalls;

export interface Request {
  readonly id: number;
  readonly name: OwnerCallName | CallName;
  readonly args: readonly unknown[];
}

export interface Response {
  readonly id: number;
  readonly result?: unknown;
  readonly error?: string;
}

async function handle({ id, name, args }: Request): Promise<void> {
  let response: Response;
  try {
    const call = (name in calls ? calls[name as CallName] : ownerCalls[name as OwnerCallName]) as (
      ...all: unknown[]
    ) => Promise<unknown>;
    response = { id, result: await call(...(name in calls ? [cluster, ...args] : args)) };
  } catch (error) {
    response = { id, error: describeError(error) };
  }
  process.send?.(response);
  if (name === 'close') process.disconnect();
}

process.on('message', handle);
process.send?.({ id: 0 });
