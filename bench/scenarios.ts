import type { Acks } from '../src/index.ts';
import { type ClusterSetting, SMALL_LOGS } from './bench-cluster.ts';
import {
  ClusterScenario,
  CURVE_LOADS,
  CurveScenario,
  type LoadSetting,
  SoakScenario,
} from './cluster-scenario.ts';
import { ConsumeScenario } from './consume-scenario.ts';
import { EndToEndScenario } from './end-to-end-scenario.ts';
import { CRASH_LOAD, CrashScenario, FailoverScenario } from './failover-scenario.ts';
import { LimitScenario } from './limit.ts';
import { keyedLoad, singleLoad } from './load.ts';
import { PEERS } from './peers/index.ts';
import type { Group, Pace, Scenario, ScenarioEntry } from './scenario.ts';
import { SustainedScenario } from './sustained-scenario.ts';
import {
  type OpenClient,
  oneProducer,
  producers,
  TcpScenario,
  thinClients,
  tidemarkServer,
} from './tcp-scenario.ts';
import { rounded } from './text.ts';
import { WakeUpScenario } from './wake-ups.ts';
import { customScenario } from './workload.ts';

const ALL = { only: 'all' } as const;
const IN_MEMORY = { ...ALL, isInMemory: true } as const;

/**
 * V8 optimizes a function after thousands of calls, in each thread. With small requests that takes many seconds, in
 * which the rate rises in steps.
 */
function longWarmUp({ warmUpMinMs, warmUpMaxMs }: Pace): Partial<Pace> {
  const minMs = 5 * warmUpMinMs + warmUpMaxMs / 2;
  return { warmUpMinMs: minMs, warmUpMaxMs: Math.max(warmUpMaxMs, 2.5 * minMs) };
}

function callers(what: string, count: number, setting: Partial<LoadSetting> = {}): ScenarioEntry {
  return { ...ALL, ...cluster(what, { load: singleLoad(count), ...setting }), pace: longWarmUp };
}

function cluster(what: string, setting: Partial<LoadSetting> = {}): ScenarioEntry {
  return { what, make: () => new ClusterScenario({ brokers: 3, ...setting }) };
}

function curve(what: string, setting: LoadSetting): ScenarioEntry {
  const make = (): Scenario => new CurveScenario(setting);
  return {
    what,
    make,
    kind: 'curve',
    pace: (usual) => ({ ...longWarmUp(usual), rounds: CURVE_LOADS.length, roundMs: usual.longRoundMs }),
  };
}

/** The workload of Chronik's benchmark: 128 callers share one producer, and each awaits its own record. */
function tcp(what: string, setting: ClusterSetting, acks?: Acks): ScenarioEntry {
  return {
    what: `128 callers on one producer over TCP, ${what}`,
    make: () => new TcpScenario(() => tidemarkServer(setting), oneProducer(keyedLoad(128), acks)),
    pace: ({ longRoundMs, warmUpRoundMs, warmUpMaxMs }) => ({
      roundMs: longRoundMs,
      // Requests over TCP take the most code, and so the longest time to be optimized.
      warmUpRoundMs: 2 * warmUpRoundMs,
      warmUpMinMs: 1.5 * warmUpMaxMs,
      warmUpMaxMs: 4 * warmUpMaxMs,
    }),
  };
}

function connections(what: string, brokers: number, clients: OpenClient): ScenarioEntry {
  return {
    ...ALL,
    what,
    make: () => new TcpScenario(() => tidemarkServer({ brokers }), clients),
    pace: (usual) => ({ ...longWarmUp(usual), warmUpRoundMs: 2 * usual.warmUpRoundMs }),
  };
}

/** Thirty seconds, except with --quick. */
export const sustainedMs = ({ roundMs }: Pace): number => 30 * roundMs;

function sustained(what: string, brokers: number): ScenarioEntry {
  return {
    ...ALL,
    what,
    make: () => new SustainedScenario({ brokers }),
    kind: 'sustained',
    // Twenty loads span a factor of a hundred.
    pace: (usual) => ({ rounds: 20, roundMs: sustainedMs(usual), runInMs: 0 }),
  };
}

function endToEnd(offered: number): Group {
  const what = `${rounded(offered)} records/s, until a consumer's handler has them`;
  return {
    [`end-to-end.${offered}`]: { ...ALL, what, make: () => new EndToEndScenario(offered), pace: longWarmUp },
  };
}

/** `share` is the number of faults, as a multiple of the usual number of rounds. */
function failover(what: string, make: () => Scenario, share: number): ScenarioEntry {
  return {
    what,
    make,
    kind: 'failover',
    pace: ({ rounds, warmUpMaxMs }) => ({
      runInMs: 0,
      warmUpMaxMs: Math.min(1, warmUpMaxMs),
      rounds: Math.ceil(share * rounds),
    }),
  };
}

function consume(what: string, way: ConstructorParameters<typeof ConsumeScenario>[0]): ScenarioEntry {
  return { ...ALL, what: `a consumer reads with ${what}`, make: () => new ConsumeScenario(way) };
}

/**
 * All scenarios, in the order of the report. Unless they say otherwise, they have three brokers with the default
 * settings, and acks=all. Only one group runs at a time.
 */
const GROUPS: readonly Group[] = [
  {
    'tcp.standalone': tcp('one broker', { brokers: 1 }),
    'tcp.cluster': tcp('three brokers', { brokers: 3 }),
    'tcp.acks1': { ...ALL, ...tcp('acks=1', { brokers: 3 }, 1) },
    'tcp.standalone.fsync': { ...ALL, ...tcp('one broker, fsync', { brokers: 1, durability: 'fsync' }) },
    'tcp.cluster.fsync': { ...ALL, ...tcp('three brokers, fsync', { brokers: 3, durability: 'fsync' }) },
  },
  {
    'curve.standalone': curve('one broker', { brokers: 1 }),
    'curve.acks1': { ...ALL, ...curve('three brokers, acks=1', { brokers: 3, acks: 1 }) },
    'curve.acksAll': curve('three brokers, acks=all', { brokers: 3 }),
  },
  {
    crash: failover(`a leader is killed at ${rounded(CRASH_LOAD)} records/s`, () => new CrashScenario(), 0.6),
  },
  {
    'connections.standalone': connections('128 separate producers over TCP, one broker', 1, producers(128)),
    'connections.cluster': connections('128 separate producers over TCP, three brokers', 3, producers(128)),
    'connections.thin': connections('128 thin clients, three brokers', 3, thinClients(128)),
    'connections.bare': {
      ...IN_MEMORY,
      ...connections('128 thin clients, a bare Node.js server', 0, thinClients(128)),
    },
  },
  {
    'standalone.acksAll': { ...ALL, ...cluster('bulk, one broker', { brokers: 1 }) },
    'cluster.acksAll': { ...ALL, ...cluster('bulk, three brokers') },
    'cluster.acks1': { ...ALL, ...cluster('bulk, acks=1', { acks: 1 }) },
    'cluster.fsync': { ...ALL, ...cluster('bulk, durability fsync', { durability: 'fsync' }) },
    'cluster.memory': {
      ...IN_MEMORY,
      ...cluster('bulk, durability memory, 2 MiB of retention', { durability: 'memory', config: SMALL_LOGS }),
    },
    'limit.3': {
      ...IN_MEMORY,
      what: 'bare threads copy the same bytes to three places',
      make: () => new LimitScenario(),
    },
  },
  {
    'sustained.standalone': sustained('one broker', 1),
    'sustained.cluster': sustained('three brokers', 3),
  },
  {
    'callers.1': callers('one caller', 1),
    'callers.1.fsync': {
      ...ALL,
      ...cluster('one caller, durability fsync', { load: singleLoad(1), durability: 'fsync' }),
    },
    'limit.wakeUps': {
      ...IN_MEMORY,
      what: 'bare threads wake each other like one send',
      make: () => new WakeUpScenario(),
    },
    'callers.128': callers('128 callers, three brokers', 128),
    'callers.128.standalone': callers('128 callers, one broker', 128, { brokers: 1 }),
  },
  { ...endToEnd(1_000), ...endToEnd(10_000), ...endToEnd(100_000) },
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
  {
    soak: {
      what: 'ten minutes at half of the bulk rate',
      make: () => new SoakScenario(),
      only: 'name',
      kind: 'soak',
      pace: ({ rounds, roundMs }) => ({
        rounds: 2 * rounds,
        roundMs: 60 * roundMs,
        runInMs: 0,
        warmUpRoundMs: 2 * roundMs,
        warmUpMaxMs: 30 * roundMs,
      }),
    },
  },
  ...PEERS,
];

export interface Ratio {
  readonly of: string;
  readonly to: string;
  /** It compares the p50 latencies, and not the rates. */
  readonly isLatency?: true;
}

/** Both scenarios of a ratio are of one group. */
export const RATIOS: readonly Ratio[] = [
  { of: 'tcp.cluster', to: 'tcp.standalone' },
  { of: 'tcp.acks1', to: 'tcp.cluster' },
  { of: 'tcp.cluster.fsync', to: 'tcp.standalone.fsync' },
  { of: 'connections.cluster', to: 'connections.standalone' },
  { of: 'connections.cluster', to: 'connections.thin' },
  { of: 'connections.thin', to: 'connections.bare' },
  { of: 'cluster.acksAll', to: 'standalone.acksAll' },
  { of: 'cluster.acks1', to: 'cluster.acksAll' },
  { of: 'cluster.fsync', to: 'cluster.acksAll' },
  { of: 'cluster.acksAll', to: 'limit.3' },
  { of: 'cluster.memory', to: 'limit.3' },
  { of: 'sustained.cluster', to: 'sustained.standalone' },
  { of: 'callers.1', to: 'limit.wakeUps', isLatency: true },
  { of: 'callers.128', to: 'callers.128.standalone' },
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
