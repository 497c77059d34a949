// The named scenarios. Most are presets: workloads that the options can also describe.
import { MAX_CONCURRENT_SYNCS } from '../src/engine/common/limits.ts';
import { Control } from './controls/control.ts';
import { LimitScenario } from './controls/limit.ts';
import { SMALL_LOGS } from './measure/bench-cluster.ts';
import { missingSpaceOf } from './measure/beside.ts';
import { consumeScenario, type Way } from './measure/consume-scenario.ts';
import type { Group, Pace, ScenarioEntry } from './measure/scenario.ts';
import { PEERS } from './peers/index.ts';
import { BULK, CALL_RECORDS, MAX_TICKS_PER_SECOND } from './workload/load.ts';
import { BESIDE_ROUND_MS, hasOtherWork, OTHER_WORK, type Workload, workloadOf } from './workload/settings.ts';

type Timing = NonNullable<ScenarioEntry['pace']>;

/** The warm-up over TCP. The factors apply to the run's usual warm-up. */
const TCP_WARM_UP = { roundFactor: 2, extraRoundsPerBroker: 3, maxFactor: 7 };
/** The warm-up of small requests in the process. Its minimum is a weighted sum of the usual minimum and maximum. */
const SMALL_WARM_UP = { minWeight: 5, maxWeight: 0.5, closedLoopRoundsPerThread: 2, maxPerMin: 2.5 };

/**
 * Returns the warm-up of a workload. V8 optimizes a function after thousands of calls, in each thread. With small
 * requests that takes many seconds, in which the rate rises in steps. Requests over TCP run the most code.
 */
function warmUpOf({ over, brokers, batch, rate }: Workload, usual: Pace): Partial<Pace> {
  const { roundMs, warmUpMinMs, warmUpMaxMs, warmUpRoundMs } = usual;
  if (over === 'tcp')
    return {
      warmUpRoundMs: TCP_WARM_UP.roundFactor * warmUpRoundMs,
      warmUpMinMs: warmUpMaxMs + TCP_WARM_UP.extraRoundsPerBroker * brokers * roundMs,
      warmUpMaxMs: TCP_WARM_UP.maxFactor * warmUpMaxMs,
    };
  if (batch >= CALL_RECORDS && rate === undefined) return {};
  const { minWeight, maxWeight, closedLoopRoundsPerThread, maxPerMin } = SMALL_WARM_UP;
  const minMs = Math.max(
    rate === undefined ? closedLoopRoundsPerThread * (1 + brokers) * roundMs : 0,
    minWeight * warmUpMinMs + maxWeight * warmUpMaxMs,
  );
  return { warmUpMinMs: minMs, warmUpMaxMs: Math.max(warmUpMaxMs, maxPerMin * minMs) };
}

/** The scenario for a workload. `timing` sets its rounds. Its warm-up depends only on the workload. */
export function entryOf(workload: Workload, timing?: Timing): ScenarioEntry {
  const needs = hasOtherWork(workload) ? [async () => missingSpaceOf(workload)] : undefined;
  return { workload, needs, pace: (usual) => ({ ...warmUpOf(workload, usual), ...timing?.(usual) }) };
}

const preset = (settings: Partial<Workload>, timing?: Timing) => entryOf(workloadOf(settings), timing);

const LONG_ROUNDS: Timing = ({ longRoundMs }) => ({ roundMs: longRoundMs });
/** Three rounds of 30 s at the usual pace. Shorter rounds miss rare stalls. */
const SUSTAINED: Timing = ({ rounds, roundMs }) => ({ rounds: Math.ceil(rounds / 2), roundMs: 30 * roundMs });
const besideTiming =
  (work: string): Timing =>
  ({ rounds }) => ({
    rounds: Math.ceil(rounds / 2),
    roundMs: BESIDE_ROUND_MS[work === 'move' ? 'move' : 'usual'],
  });

/** A preset over TCP. Its defaults are the workload of Chronik's benchmark: 128 callers share one producer. */
const tcp = (settings: Partial<Workload>) => preset({ over: 'tcp', ...settings }, LONG_ROUNDS);

/** An open loop with one call per tick. */
const offering = (rate: number) =>
  ({ rate, batch: Math.ceil(rate / MAX_TICKS_PER_SECOND), keys: 'none' }) as const;

/** A workload on one broker and on three. `*` in the name stands for `standalone` or `cluster`. */
function pair(name: string, settings: Partial<Workload>, timing?: Timing): Group {
  return {
    [name.replace('*', 'standalone')]: preset({ ...settings, brokers: 1 }, timing),
    [name.replace('*', 'cluster')]: preset(settings, timing),
  };
}

/** Like pair(), and adds a control with as many threads to each cluster. */
function withControls(name: string, settings: Partial<Workload>, timing: Timing): Group {
  const entries = Object.entries(pair(name, settings, timing)).flatMap(([own, entry]) => {
    const workload = entry.workload as Workload;
    // Each broker has I/O threads of its own, while the control's syncs share libuv's pool.
    const env = { UV_THREADPOOL_SIZE: `${workload.brokers * MAX_CONCURRENT_SYNCS}` };
    return [
      [own, { ...entry, baseline: `${own}.control` }],
      [`${own}.control`, { workload, what: 'control', env, pace: timing, make: () => new Control(workload) }],
    ];
  });
  return Object.fromEntries(entries);
}

/** Each round has one fault. `roundsFactor` is the number of rounds, as a multiple of the usual number. */
function withFaults(
  settings: Partial<Workload>,
  { roundMs, roundsFactor }: { roundMs: number; roundsFactor: number },
): ScenarioEntry {
  return preset(settings, ({ rounds }) => ({ roundMs, rounds: Math.ceil(roundsFactor * rounds) }));
}

const partialLoad = (rate: `${number}%`): ScenarioEntry => ({
  ...preset({ rate }, LONG_ROUNDS),
  capacityFrom: 'load.full',
});

const COMPRESSIBLE = { batch: 100, keys: 'none', hasVariedValues: true } as const;
const SLOW_FOLLOWER = { ...offering(10_000), fault: 'slow-follower', leaders: 'all but the last' } as const;

const consume = (what: string, way: Way): ScenarioEntry => ({
  what: `a consumer, ${what}`,
  make: () => consumeScenario(way),
});

/** The groups of each section, in the order of the report. Only one group runs at a time. */
const SECTIONS: Readonly<Record<string, Group | Group[]>> = {
  send: {
    'send.128.keys.standalone': preset({ brokers: 1 }),
    'send.128.keys': preset({}),
    'send.128.keys.five': preset({ brokers: 5 }),
    'send.128.standalone': preset({ brokers: 1, keys: 'none' }),
    'send.128': preset({ keys: 'none' }),
    'send.1': preset({ callers: 1, keys: 'none' }),
    'send.1.fsync': preset({ callers: 1, keys: 'none', durability: 'fsync' }),
  },
  tcp: {
    ...pair('tcp.*', { over: 'tcp' }, LONG_ROUNDS),
    'tcp.oneLeader': { ...tcp({ leaders: 'first' }), what: 'one leader', baseline: 'tcp.standalone' },
    'tcp.acks1': tcp({ acks: 1 }),
    ...pair('tcp.*.fsync', { over: 'tcp', durability: 'fsync' }, LONG_ROUNDS),
  },
  crash: {
    crash: withFaults(
      { ...offering(100_000), fault: 'kill-leader', faultSeconds: 0.4 },
      { roundMs: 1_600, roundsFactor: 0.6 },
    ),
  },
  callers: [1, 8, 32, 128, 512, 2_048].map((callers) =>
    pair(`callers.*.${callers}`, { over: 'tcp', callers }),
  ),
  connections: pair('connections.*', { over: 'tcp', producers: 128 }, LONG_ROUNDS),
  bulk: {
    ...pair('*.acksAll', BULK),
    'cluster.fsync': preset({ ...BULK, durability: 'fsync' }),
    'cluster.memory': {
      ...preset({ ...BULK, durability: 'memory', config: SMALL_LOGS }),
      baseline: 'limit.3',
    },
    'limit.3': { what: 'bare threads that copy the bytes', make: () => new LimitScenario() },
  },
  compression: {
    'compression.none': { ...preset(COMPRESSIBLE), what: 'baseline' },
    'compression.lz4': { ...preset({ ...COMPRESSIBLE, compression: 'lz4' }), baseline: 'compression.none' },
  },
  load: [
    { 'load.full': preset({}, LONG_ROUNDS) },
    { 'load.25': partialLoad('25%'), 'load.50': partialLoad('50%'), 'load.75': partialLoad('75%') },
  ],
  fixed: withControls('fixed.*', offering(100_000), SUSTAINED),
  curve: [1_000, 10_000, 100_000, 200_000, 400_000, 800_000, 1_600_000].map((rate) =>
    pair(`curve.*.${rate}`, offering(rate), (usual) => ({
      ...LONG_ROUNDS(usual),
      rounds: Math.ceil(usual.rounds / 2),
    })),
  ),
  sustained: withControls('sustained.*', BULK, SUSTAINED),
  beside: Object.fromEntries(
    OTHER_WORK.map((beside) => [`beside.${beside}`, preset({ rate: 1_000, beside }, besideTiming(beside))]),
  ),
  delivery: { 'end-to-end': preset({ ...offering(10_000), consumers: 1 }) },
  consume: {
    'consume.records': consume('for await', 'records'),
    'consume.batches': consume('batches()', 'batches'),
    'consume.run': consume('run(handler)', 'run'),
  },
  follower: { 'slow-follower': withFaults(SLOW_FOLLOWER, { roundMs: 12_000, roundsFactor: 0.6 }) },
  kill: {
    'failover.kill': withFaults(
      { ...BULK, fault: 'kill-leader', faultSeconds: 0.1 },
      { roundMs: 800, roundsFactor: 4 },
    ),
  },
  hang: {
    'failover.hang': withFaults(
      { ...offering(1_000), fault: 'pause-leader' },
      { roundMs: 6_000, roundsFactor: 0.4 },
    ),
  },
};

export const DEFAULT_RUN = [
  'send.128.keys.standalone',
  'send.128.keys',
  'tcp.standalone',
  'tcp.cluster',
  'crash',
];

function inSection(section: string, group: Group): Group {
  const entries = Object.entries(group).map(([name, entry]) => [
    name,
    { ...entry, section, only: DEFAULT_RUN.includes(name) ? undefined : 'all' },
  ]);
  return Object.fromEntries(entries);
}

const GROUPS: readonly Group[] = [
  ...Object.entries(SECTIONS).flatMap(([section, groups]) =>
    [groups].flat().map((group) => inSection(section, group)),
  ),
  ...PEERS,
];

export const PRESETS: Group = Object.assign({}, ...GROUPS);

/** Returns the groups of these scenarios, without their other members. A rate in percent brings its full load. */
export function groupsOf(names: readonly string[]): Group[] {
  const needed = names.flatMap((name) => [name, PRESETS[name].capacityFrom]);
  return GROUPS.map((group) => Object.entries(group).filter(([name]) => needed.includes(name)))
    .filter(({ length }) => length > 0)
    .map(Object.fromEntries);
}
