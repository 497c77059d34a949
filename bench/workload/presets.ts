import { MAX_CONCURRENT_SYNCS } from '../../src/engine/common/limits.ts';
import type { Acks } from '../../src/index.ts';
import { Control } from '../controls/control.ts';
import { LimitScenario } from '../controls/limit.ts';
import { type ClusterSetting, SMALL_LOGS } from '../measure/bench-cluster.ts';
import { ClusterScenario, type LoadSetting } from '../measure/cluster-scenario.ts';
import { ConsumeScenario } from '../measure/consume-scenario.ts';
import { END_TO_END_LOAD, EndToEndScenario } from '../measure/consumers.ts';
import { CRASH_LOAD, CrashScenario, FailoverScenario } from '../measure/faults.ts';
import {
  type OpenClient,
  oneProducer,
  producers,
  sweptProducer,
  TcpScenario,
  tidemarkServer,
} from '../measure/log-scenario.ts';
import type { Group, Pace, Scenario, ScenarioEntry } from '../measure/scenario.ts';
import { PEERS } from '../peers/index.ts';
import { rounded } from '../report/text.ts';
import { callRecordsAt, keyedLoad, singleLoad, steadyLoad } from './load.ts';
import { CURVE_LOADS, curveScenario, type Destination, sustainedScenario } from './offered-loads.ts';
import { customScenario } from './settings.ts';

const ALL = { only: 'all' } as const;
const IN_MEMORY = { ...ALL, isInMemory: true } as const;

/**
 * V8 optimizes a function after thousands of calls, in each thread. With small requests that takes many seconds, in
 * which the rate rises in steps.
 */
function longWarmUp({ warmUpMinMs, warmUpMaxMs }: Pace, leastMs = 0): Partial<Pace> {
  const minMs = Math.max(leastMs, 5 * warmUpMinMs + warmUpMaxMs / 2);
  return { warmUpMinMs: minMs, warmUpMaxMs: Math.max(warmUpMaxMs, 2.5 * minMs) };
}

function cluster(what: string, setting: Partial<LoadSetting> = {}): ScenarioEntry {
  const { isOnlyCounted = false } = setting;
  return { ...ALL, what, isOnlyCounted, make: () => new ClusterScenario({ brokers: 3, ...setting }) };
}

function send(what: string, callers: number, setting: Partial<LoadSetting> = {}): ScenarioEntry {
  const { brokers = 3 } = setting;
  return {
    what,
    make: () => new ClusterScenario({ brokers, load: singleLoad(callers), ...setting }),
    pace: (usual) => longWarmUp(usual, 2 * (1 + brokers) * usual.roundMs),
  };
}

/** Requests over TCP take the most code, and so the longest time to be optimized. Each broker's thread compiles its own. */
const tcpPace = (
  brokers: number,
  { roundMs, longRoundMs, warmUpRoundMs, warmUpMaxMs }: Pace,
): Partial<Pace> => ({
  roundMs: longRoundMs,
  warmUpRoundMs: 2 * warmUpRoundMs,
  warmUpMinMs: warmUpMaxMs + 3 * brokers * roundMs,
  warmUpMaxMs: 7 * warmUpMaxMs,
});

function overTcp(what: string, setting: ClusterSetting, client: () => OpenClient): ScenarioEntry {
  return {
    what,
    make: () => new TcpScenario(() => tidemarkServer(setting), client()),
    pace: (usual) => tcpPace(setting.brokers, usual),
  };
}

/** The workload of Chronik's benchmark: 128 callers share one producer, and each awaits its own record. */
const tcp = (what: string, setting: ClusterSetting, acks?: Acks): ScenarioEntry =>
  overTcp(what, setting, () => oneProducer(keyedLoad(128), acks));

const brokersText = (brokers: number): string => (brokers === 1 ? 'one broker' : 'three brokers');

/** The workload of `tcp`, in the process of the brokers. */
function sendWithKeys(brokers: number): ScenarioEntry {
  return {
    ...send(`in the process, random keys, ${brokersText(brokers)}`, 128, { brokers }),
    make: () => new ClusterScenario({ brokers, load: keyedLoad(128) }),
  };
}

/** The records per second that the `fixed` scenarios offer. */
export const FIXED_LOAD = 100_000;

/** One point of the curve, in several rounds, because the p99 of a single round varies widely. */
function fixedLoad(brokers: number): ScenarioEntry {
  return {
    ...ALL,
    what: `${rounded(FIXED_LOAD)}/s offered, ${callRecordsAt(FIXED_LOAD)} per call, ${brokersText(brokers)}`,
    make: () => new ClusterScenario({ brokers, load: steadyLoad(FIXED_LOAD) }),
    pace: (usual) => ({ ...longWarmUp(usual), roundMs: usual.longRoundMs }),
  };
}

function connections(brokers: number): ScenarioEntry {
  return { ...ALL, ...overTcp(`128 producers, ${brokersText(brokers)}`, { brokers }, () => producers(128)) };
}

const CALLERS = ['1', '8', '32', '128', '512', '2048'];

function byCallers(brokers: number): ScenarioEntry {
  return {
    ...ALL,
    ...overTcp(brokersText(brokers), { brokers }, () => sweptProducer),
    kind: 'sweep',
    settings: CALLERS,
    pace: (usual) => ({
      ...tcpPace(brokers, usual),
      roundMs: usual.roundMs,
      rounds: usual.rounds * CALLERS.length,
    }),
  };
}

export const controlOf = (name: string): string => `${name}.control`;

/** One broker and three, each beside a control with as many threads. */
function besideControls(
  kind: 'curve' | 'sustained',
  scenarioOf: (destination: Destination) => Scenario,
  pace: (usual: Pace) => Partial<Pace>,
): Group {
  const pair = (name: string, brokers: number): Group => {
    const entry = { ...ALL, what: brokersText(brokers), kind, pace };
    // Each broker has I/O threads of its own, while the control's syncs share libuv's pool.
    const env = { UV_THREADPOOL_SIZE: `${brokers * MAX_CONCURRENT_SYNCS}` };
    return {
      [name]: { ...entry, make: () => scenarioOf(new ClusterScenario({ brokers })) },
      [controlOf(name)]: {
        ...entry,
        what: `the control of ${entry.what}`,
        env,
        make: () => scenarioOf(new Control(brokers)),
      },
    };
  };
  return { ...pair(`${kind}.standalone`, 1), ...pair(`${kind}.cluster`, 3) };
}

/** Thirty seconds, except with --quick. */
export const sustainedMs = ({ roundMs }: Pace): number => 30 * roundMs;

/** `share` is the number of faults, as a multiple of the usual number of rounds. */
function failover(what: string, make: () => Scenario, share: number): ScenarioEntry {
  return {
    what,
    make,
    kind: 'failover',
    pace: ({ rounds, warmUpMaxMs }) => ({
      // A fault has its own length. This estimate only reserves its share of a time limit.
      roundMs: 4_000,
      runInMs: 0,
      warmUpMaxMs: Math.min(1, warmUpMaxMs),
      rounds: Math.ceil(share * rounds),
    }),
  };
}

function consume(what: string, way: ConstructorParameters<typeof ConsumeScenario>[0]): ScenarioEntry {
  return { ...ALL, what: `a consumer, ${what}`, make: () => new ConsumeScenario(way) };
}

/**
 * All scenarios, in the order of the report. Unless they say otherwise, they have three brokers with the default
 * settings, and acks=all. Only one group runs at a time.
 */
const GROUPS: readonly Group[] = [
  {
    'send.128.keys.standalone': sendWithKeys(1),
    'send.128.keys': sendWithKeys(3),
    'send.128.standalone': { ...ALL, ...send('in the process, no keys, one broker', 128, { brokers: 1 }) },
    'send.128': { ...ALL, ...send('in the process, no keys, three brokers', 128) },
    'send.1': { ...ALL, ...send('one caller', 1) },
    'send.1.fsync': { ...ALL, ...send('one caller, fsync', 1, { durability: 'fsync' }) },
  },
  {
    'tcp.standalone': tcp('one broker', { brokers: 1 }),
    'tcp.cluster': tcp('three brokers', { brokers: 3 }),
    'tcp.oneLeader': {
      ...ALL,
      ...tcp('three brokers, all leaders on one', { brokers: 3, hasOneLeader: true }),
    },
    'tcp.acks1': { ...ALL, ...tcp('three brokers, acks=1', { brokers: 3 }, 1) },
    'tcp.standalone.fsync': { ...ALL, ...tcp('one broker, fsync', { brokers: 1, durability: 'fsync' }) },
    'tcp.cluster.fsync': { ...ALL, ...tcp('three brokers, fsync', { brokers: 3, durability: 'fsync' }) },
  },
  {
    crash: failover(`a leader is killed at ${rounded(CRASH_LOAD)} records/s`, () => new CrashScenario(), 0.6),
  },
  { 'callers.standalone': byCallers(1), 'callers.cluster': byCallers(3) },
  { 'connections.standalone': connections(1), 'connections.cluster': connections(3) },
  {
    'standalone.acksAll': cluster('bulk, one broker', { brokers: 1 }),
    'cluster.acksAll': cluster('bulk'),
    'cluster.fsync': cluster('bulk, fsync', { durability: 'fsync' }),
    'cluster.memory': {
      ...IN_MEMORY,
      ...cluster('bulk, 2 MiB in memory', { durability: 'memory', config: SMALL_LOGS, isOnlyCounted: true }),
    },
    'limit.3': { ...IN_MEMORY, what: 'bare threads copy those bytes', make: () => new LimitScenario() },
  },
  { 'fixed.standalone': fixedLoad(1), 'fixed.cluster': fixedLoad(3) },
  besideControls('curve', curveScenario, (usual) => ({
    ...longWarmUp(usual),
    rounds: CURVE_LOADS.length,
    roundMs: usual.longRoundMs,
  })),
  besideControls('sustained', sustainedScenario, (usual) => ({
    rounds: Math.ceil(usual.rounds / 2),
    roundMs: sustainedMs(usual),
    runInMs: 0,
  })),
  {
    'end-to-end': {
      ...ALL,
      what: `${rounded(END_TO_END_LOAD)}/s, until a handler has them`,
      make: () => new EndToEndScenario(),
      pace: longWarmUp,
    },
  },
  {
    'consume.records': consume('for await', 'records'),
    'consume.batches': consume('batches()', 'batches'),
    'consume.run': consume('run(handler)', 'run'),
  },
  {
    'failover.kill': {
      ...ALL,
      ...failover('a leader is killed under full load', () => new FailoverScenario('kill'), 20),
    },
  },
  {
    'failover.hang': {
      ...ALL,
      ...failover('a leader hangs', () => new FailoverScenario('pause'), 0.4),
    },
  },
  ...PEERS,
];

/** Both scenarios of a ratio are of one group. */
export const RATIOS: readonly (readonly [of: string, to: string])[] = [
  ['send.128', 'send.128.standalone'],
  ['send.128.keys', 'send.128.keys.standalone'],
  ['send.128.keys', 'send.128'],
  ['tcp.cluster', 'tcp.standalone'],
  ['tcp.oneLeader', 'tcp.standalone'],
  ['tcp.acks1', 'tcp.cluster'],
  ['tcp.cluster.fsync', 'tcp.standalone.fsync'],
  ['connections.cluster', 'connections.standalone'],
  ['cluster.acksAll', 'standalone.acksAll'],
  ['cluster.fsync', 'cluster.acksAll'],
  ['cluster.memory', 'limit.3'],
];

export const SCENARIOS: Readonly<Record<string, ScenarioEntry>> = Object.assign({}, ...GROUPS);

export function scenarioNamed(name: string): ScenarioEntry {
  const entry = SCENARIOS[name] ?? customScenario(name);
  if (entry === undefined) throw new Error(`there is no scenario '${name}'`);
  return entry;
}

/** Splits names into groups. The scenarios of a custom workload form one of their own. */
export function groupsOf(names: readonly string[]): string[][] {
  const known = GROUPS.map((group) => Object.keys(group).filter((name) => names.includes(name)));
  return [...known, names.filter((name) => SCENARIOS[name] === undefined)].filter(({ length }) => length > 0);
}
