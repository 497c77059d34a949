// One round: a queue sends and processes jobs through a proxy, which injects one fault. A second worker, which
// bypasses the proxy, takes the jobs that the first one loses or gives back.
import { monitorEventLoopDelay } from 'node:perf_hooks';
import type { Queue } from '../../../src/index.ts';
import { ignore } from '../../queue/api-fixtures.ts';
import { Dice } from '../../sim/dice.ts';
import { sleep, until } from '../../threads/fixtures.ts';
import type { TcpProxy } from '../../tools/proxy.ts';
import { settlesWithin } from './settles-within.ts';
import { type Backend, startSite } from './sites.ts';
import { type Task, Workload } from './workload.ts';

/** The promises over TCP are for the default lease. On BullMQ, a shorter lease shortens the wait for stalled jobs. */
const LEASE_MS = { TCP: 30_000, Redis: 10_000, PostgreSQL: 10_000 } as const;
const JOBS_BEFORE_FAULT = 10;
const MAX_RESPONSES_BEFORE_FAULT = 20;
const JOBS_DURING_FAULT = 3;
/** How much longer than its timeout a close may take. */
const CLOSE_GRACE_MS = 5_000;
/** Work that takes this long on good connections hangs. */
const HANG_MS = 90_000;
/** A worker needs several round trips to reconnect. If each can take this long, a short outage becomes a long one. */
const BUSY_EVENT_LOOP_DELAY_MS = 200;

type Inject = (proxy: TcpProxy, dice: Dice) => void;

interface Fault {
  readonly name: string;
  readonly inject: Inject;
  /** Without a duration, the queue closes during the fault, and the fault lasts until it has closed. */
  readonly durationMs?: (dice: Dice, leaseMs: number) => number;
  /** Only the long jobs run. Over TCP, the outcomes of other jobs would renew the lease, and so hide a lost poll. */
  readonly isQuiet?: boolean;
  /** On these backends, no step may run twice. Over TCP, no job may stall either. */
  readonly harmlessOn?: readonly Backend[];
}

interface RoundResult {
  /** The promises that were broken. */
  readonly violations: readonly string[];
  /** Whether a busy machine can explain all of the violations. */
  readonly isInconclusive: boolean;
}

const EVERYWHERE = ['TCP', 'Redis', 'PostgreSQL'] as const;
const dropAll: Inject = (proxy) => proxy.drop();
const dropOne: Inject = (proxy, dice) => dice.pick(proxy.connections).drop();
const silenceAll: Inject = (proxy) => proxy.silence();
const silenceOne: Inject = (proxy, dice) => dice.pick(proxy.connections).silence();
const slowDown: Inject = (proxy, dice) => proxy.slowDown(dice.between(1_000, 20_000));
const pastLease = (_: Dice, leaseMs: number): number => leaseMs + 1_000;
const between = (leastMs: number, mostMs: number) => (dice: Dice) => dice.between(leastMs, mostMs);

/** Consecutive seeds take turns with these. A sample takes the first ones. */
export const FAULTS: readonly Fault[] = [
  {
    name: 'one silent connection of a quiet queue',
    inject: silenceOne,
    durationMs: pastLease,
    isQuiet: true,
    harmlessOn: ['TCP'],
  },
  { name: 'a short outage', inject: dropAll, durationMs: between(300, 2_000), harmlessOn: EVERYWHERE },
  { name: 'a close while all connections are silent', inject: silenceAll },
  { name: 'slow connections', inject: slowDown, durationMs: between(2_000, 8_000) },
  { name: 'one silent connection', inject: silenceOne, durationMs: pastLease, harmlessOn: ['TCP'] },
  {
    name: 'all connections silent',
    inject: silenceAll,
    durationMs: (dice, leaseMs) => dice.below(1.5 * leaseMs),
  },
  { name: 'one dropped connection', inject: dropOne, durationMs: between(0, 2_000), harmlessOn: EVERYWHERE },
  { name: 'a long outage', inject: dropAll, durationMs: between(2_000, 15_000) },
  { name: 'a close during an outage', inject: dropAll },
  { name: 'a close while one connection is silent', inject: silenceOne },
  { name: 'a close on slow connections', inject: slowDown },
];

export function faultOf(seed: number): Fault {
  return FAULTS.at((seed - 1) % FAULTS.length) as Fault;
}

/** The seed fixes the jobs and the fault, but not the order of events. */
export async function runRound(backend: Backend, seed: number): Promise<RoundResult> {
  const dice = new Dice(seed);
  const fault = faultOf(seed);
  const workload = new Workload(dice.fork());
  const { violations, longJobs } = workload;
  const expectEnd = async (what: string, limitMs: number, work: Promise<unknown>): Promise<void> => {
    if (await settlesWithin(limitMs, work)) await work;
    else violations.push(`${what} did not end within ${limitMs} ms`);
  };
  const close = (queue: Queue<Task>, timeoutMs = dice.pick([0, 200, 1_000])): Promise<void> =>
    expectEnd(`close({ timeoutMs: ${timeoutMs} })`, timeoutMs + CLOSE_GRACE_MS, queue.close({ timeoutMs }));

  await using site = await startSite(backend);
  const { proxy } = site;
  // With one attempt, a job fails if an outage is mistaken for a failure of its handler.
  const options = { attempts: 1, leaseMs: LEASE_MS[backend] };
  const direct = (await site.openDirect<Task>(options)).on('warning', ignore);
  const proxied = (await site.openProxied<Task>(options)).on('warning', ignore);
  let stalls = 0;
  direct.on('stalled', () => stalls++);
  workload.listen(proxied);
  proxied.process(workload.handler, { concurrency: 6 });
  const calls = [workload.submit(proxied, 'long'), workload.submit(proxied, 'long')];
  await until('both long jobs run', () => longJobs.jobs.length === 2, HANG_MS);

  const delay = monitorEventLoopDelay({ resolution: 20 });
  delay.enable();
  if (fault.isQuiet) fault.inject(proxy, dice);
  else {
    for (let n = 0; n < JOBS_BEFORE_FAULT; n++) calls.push(workload.submit(proxied));
    await atResponse(proxy, 1 + dice.below(MAX_RESPONSES_BEFORE_FAULT), () => fault.inject(proxy, dice));
    // One long job has to store a step during the fault. The other one has to keep its lease until the fault is over.
    longJobs.settle(longJobs.values[0]);
    for (let n = 0; n < JOBS_DURING_FAULT; n++) calls.push(workload.submit(proxied));
  }
  direct.process(workload.handler, { concurrency: 2 });
  if (fault.durationMs !== undefined) await sleep(fault.durationMs(dice, options.leaseMs));
  else await sleep(dice.below(1_500)).then(() => close(proxied));

  proxy.restore();
  longJobs.release();
  await expectEnd('the calls of send() and result()', HANG_MS, Promise.all(calls));
  await expectEnd('the jobs', HANG_MS, workload.finished(direct));
  delay.disable();
  await workload.checkResults(direct);
  await close(proxied);

  const harm = workload.repeatedSteps();
  if (backend === 'TCP' && stalls > 0) harm.push(`jobs have stalled ${stalls} times`);
  if (harm.length === 0 || !fault.harmlessOn?.includes(backend)) return { violations, isInconclusive: false };
  const wasBusy = delay.max / 1e6 > BUSY_EVENT_LOOP_DELAY_MS;
  return { violations: [...violations, ...harm], isInconclusive: wasBusy && violations.length === 0 };
}

/** Acts while a response is inside the proxy, so that a fault hits a request that the server has already carried out. */
function atResponse(proxy: TcpProxy, count: number, act: () => void): Promise<void> {
  let responses = 0;
  return new Promise((resolve) => {
    proxy.losesResponse = () => {
      if (++responses === count) resolve(act());
      return false;
    };
  });
}
