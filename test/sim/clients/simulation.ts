// A careless application copies a topic in three ways, while brokers fail over, hang, and are all down for a while.
// Beside it, two groups read that topic at least once, and other clients use a topic
// that is recreated again and again.
import type { Cluster } from '../../../src/index.ts';
import { Dice } from '../dice.ts';
import { startClientThread } from '../scenarios/client-thread.ts';
import { committedValues } from '../scenarios/committed-values.ts';
import { nowMs, type Simulation, simulate, sleep } from '../scenarios/fixtures.ts';
import { Application, INPUT, OUTPUT } from './application.ts';
import { AtLeastOnceGroups } from './at-least-once.ts';
import { useRecreatedTopic } from './recreated-topic.ts';

const FAULTY_PART = 0.75;
const GROUPS = ['generated', 'named', 'run'] as const;
const RECOVERY_LIMIT_MS = 60_000;
/** Longer than any request is retried. */
const AFTER_CLOSE_MS = 12_000;

export async function runClients(
  seed: number,
  { seconds, trace }: { readonly seconds: number; readonly trace?: ((line: string) => void) | undefined },
) {
  const dice = new Dice(seed);
  const brokers = dice.pick([1, 3]);
  const counts = { inputs: 0, committed: 0, aborted: 0, unknown: 0, closed: 0, recreated: 0 };
  let host: Simulation['host'] | undefined;
  const scenario = async (simulation: Simulation): Promise<void> => {
    host = simulation.host;
    const violate = (invariant: string, detail: string): void => simulation.host.violate(invariant, detail);
    const config = { 'offsets.topic.num.partitions': 2, 'transaction.state.log.num.partitions': 2 };
    const cluster = await simulation.start({ brokers, durability: 'os', restartBrokers: false, config });
    for (const topic of [INPUT, OUTPUT]) await cluster.admin.createTopic(topic, { partitions: 2 });
    const { client } = await startClientThread(cluster, simulation);
    const application = new Application(client.session, dice.fork(), violate);
    application.startLoop('generated', undefined);
    application.startLoop('named', 'named');
    for (let n = dice.below(2); n >= 0; n--) application.startRun('run');
    const groups = new AtLeastOnceGroups(client.session, dice.fork(), violate);

    const endMs = nowMs() + seconds * 1_000 * FAULTY_PART;
    const [inputs, , recreated] = await Promise.all([
      sendInput(cluster, dice.fork(), endMs),
      injectFaults(cluster, simulation, brokers, dice.fork(), endMs),
      useRecreatedTopic(cluster, client.session, dice.fork(), endMs, violate),
    ]);
    application.isCareless = false;
    groups.isCareless = false;
    const limitMs = nowMs() + RECOVERY_LIMIT_MS;
    const isCopied = async (): Promise<boolean> =>
      groups.findMissing(inputs) === undefined &&
      findMissing(await committedValues(cluster, OUTPUT), inputs) === undefined;
    while (nowMs() < limitMs && !(await isCopied())) await sleep(500);
    await Promise.all([application.end(), groups.end()]);
    const missing = groups.findMissing(inputs);
    if (missing !== undefined) violate('Each input is stored at least once', missing);
    await sleep(AFTER_CLOSE_MS);
    await client.close();
    checkOutput(await committedValues(cluster, OUTPUT), inputs, application, violate);
    for (const outcome of application.outcomes.values()) counts[outcome]++;
    Object.assign(counts, { inputs, closed: application.closed, recreated });
  };
  await simulate(scenario, { seed, trace }).catch((error) => host?.violate('The run ends', `${error.stack}`));
  const { violation, scheduler } = host as Simulation['host'];
  const { hash, events, nowMs: simulatedMs } = scheduler;
  return { seed, what: `${brokers} brokers`, violation, simulatedMs, events, hash, counts };
}

/** Resolves to the number of records, whose values count from 0. */
async function sendInput(cluster: Cluster, dice: Dice, endMs: number): Promise<number> {
  const producer = cluster.producer();
  const sent: Promise<unknown>[] = [];
  while (nowMs() < endMs) {
    for (let n = dice.below(4); n >= 0; n--) sent.push(producer.send(INPUT, { value: `${sent.length}` }));
    await sleep(dice.waitMs(150));
  }
  await Promise.all(sent);
  return sent.length;
}

async function injectFaults(
  { faults }: Cluster,
  simulation: Simulation,
  brokers: number,
  dice: Dice,
  endMs: number,
): Promise<void> {
  const all = Array.from({ length: brokers }, (_, n) => n + 1);
  while (nowMs() < endMs) {
    await sleep(dice.waitMs(1_200));
    const durationMs = dice.waitMs(1_200);
    if (dice.percent(25)) {
      simulation.threadOf(dice.pick(all)).strand.stall(durationMs);
      await sleep(durationMs);
      continue;
    }
    const victims = dice.percent(40) ? all : [dice.pick(all)];
    for (const broker of victims) await faults.kill(broker);
    await sleep(durationMs);
    await Promise.all(victims.map((broker) => faults.restart(broker)));
  }
}

/** Returns a group and an input for which there is no output. */
function findMissing(values: readonly (string | null)[], inputs: number): string | undefined {
  const copied = new Set(values.map((value) => `${value}`.split(' ', 2).join(' ')));
  const expected = GROUPS.flatMap((group) => Array.from({ length: inputs }, (_, n) => `${group} ${n}`));
  return expected.find((each) => !copied.has(each));
}

function checkOutput(
  values: readonly (string | null)[],
  inputs: number,
  { outcomes }: Application,
  violate: (invariant: string, detail: string) => void,
): void {
  const copied = new Set<string>();
  const visible = new Set<string>();
  for (const value of values) {
    const [group, input, transaction] = `${value}`.split(' ');
    if (outcomes.get(transaction) === 'aborted')
      violate('Nothing of an aborted transaction is visible', `${value}`);
    if (input !== '-' && copied.has(`${group} ${input}`)) violate('No input is processed twice', `${value}`);
    copied.add(`${group} ${input}`);
    visible.add(transaction);
  }
  for (const [transaction, outcome] of outcomes)
    if (outcome === 'committed' && !visible.has(transaction))
      violate('A committed transaction is visible', transaction);
  const missing = findMissing(values, inputs);
  if (missing !== undefined) violate('No input is skipped', missing);
}
