import { ClusterScenario, type ClusterSetting } from './cluster-scenario.ts';
import { ConnectionsScenario, type ConnectionsSetting } from './connections.ts';
import { ConsumeScenario } from './consume-scenario.ts';
import { EndToEndScenario } from './end-to-end-scenario.ts';
import { FailoverScenario } from './failover-scenario.ts';
import { LagScenario } from './lag-scenario.ts';
import { LimitScenario } from './limit.ts';
import { batchesOf, batchLoad, singleLoad } from './load.ts';
import { PEERS } from './peers/index.ts';
import { QueueScenario } from './queue-scenario.ts';
import { type Group, RECORD_BYTES, type Scenario, type ScenarioEntry } from './scenario.ts';
import { WakeUpScenario } from './wake-ups.ts';
import { customScenario } from './workload.ts';

const MIB = 1 << 20;

/** Paced scenarios run at a share of its rate, so it runs before them. */
export const PACED_BY = 'cluster.acksAll';

const cluster = (setting: Partial<ClusterSetting> = {}) => {
  return (): Scenario => new ClusterScenario({ brokers: 3, acks: 'all', load: batchLoad, ...setting });
};

/**
 * Large segments, so that new ones are as rare as by default, but few enough that a round recycles all files.
 */
const durable = { config: { 'retention.bytes': 16 * MIB, 'segment.bytes': 16 * MIB } };

/**
 * Small segments, so that a thousand partitions fit into the page cache and recycle their files within a
 * round or two.
 */
const small = { 'retention.bytes': MIB / 4, 'segment.bytes': MIB / 4 };

function partitions(count: number, only: 'html' | 'all'): ScenarioEntry {
  return {
    what: `${count.toLocaleString('en-US')} partition${count === 1 ? '' : 's'} in files`,
    make: cluster({ partitions: count, durability: 'os', config: small }),
    only,
    warmUpRecords: (5 * Math.max(count, 24) * small['segment.bytes']) / RECORD_BYTES,
  };
}

function size(recordBytes: number): ScenarioEntry {
  const what = `values of ${recordBytes.toLocaleString('en-US')} bytes`;
  return { what, make: cluster({ load: batchesOf(recordBytes) }), only: 'html', recordBytes };
}

function brokers(count: number): ScenarioEntry {
  const what = `${count} broker${count === 1 ? '' : 's'}, with a replica on each`;
  return { what, make: cluster({ brokers: count }), only: 'html' };
}

function callers(count: number, only?: 'html'): ScenarioEntry {
  const what = `three brokers, ${count.toLocaleString('en-US')} caller${count === 1 ? '' : 's'} with one send() each`;
  return { what, make: cluster({ load: singleLoad(count) }), ...(only && { only }) };
}

function connections(what: string, setting: ConnectionsSetting): ScenarioEntry {
  return { what: `over TCP, 128 ${what}`, make: () => new ConnectionsScenario(setting) };
}

/** `pace` is a share of the highest rate. */
function lag(load: string, pace: number): ScenarioEntry {
  return { what: `replication lag at ${load}`, make: () => new LagScenario(), pace };
}

/**
 * All scenarios, in the order of the report. Those of a group alternate round by round: on a shared machine
 * only rates that were measured next to each other compare. Only one group runs at a time, because in a
 * larger one the files of a scenario might leave the page cache between its rounds.
 */
export const GROUPS: readonly Group[] = [
  {
    'limit.1': {
      what: 'bare threads copy the same bytes to one place',
      make: () => new LimitScenario(1),
      only: 'all',
    },
    'limit.3': { what: 'bare threads copy the same bytes to three places', make: () => new LimitScenario(3) },
    'standalone.acks0': { what: 'one broker, acks=0', make: cluster({ brokers: 1, acks: 0 }) },
    'standalone.acks1': { what: 'one broker, acks=1', make: cluster({ brokers: 1, acks: 1 }) },
    'standalone.acksAll': { what: 'one broker, acks=all', make: cluster({ brokers: 1 }) },
    'cluster.acks0': { what: 'three brokers, acks=0', make: cluster({ acks: 0 }) },
    'cluster.acks1': { what: 'three brokers, acks=1', make: cluster({ acks: 1 }) },
    'cluster.acksAll': { what: 'three brokers, acks=all', make: cluster() },
  },
  {
    'callers.128.standalone': {
      what: 'one broker, 128 callers with one send() each',
      make: cluster({ brokers: 1, load: singleLoad(128) }),
    },
    'limit.wakeUps': {
      what: 'bare threads wake each other along the path of a send',
      make: () => new WakeUpScenario(),
    },
    'callers.1': callers(1),
    'callers.16': callers(16, 'html'),
    'callers.128': callers(128),
    'callers.4096': callers(4096, 'html'),
  },
  {
    'connections.bare': connections('thin clients, a bare Node.js server', { brokers: 0, client: 'thin' }),
    'connections.thin': connections('thin clients, three brokers', { brokers: 3, client: 'thin' }),
    'connections.standalone': connections('producers, one broker', { brokers: 1, client: 'tidemark' }),
    'connections.cluster': connections('producers, three brokers', { brokers: 3, client: 'tidemark' }),
  },
  {
    'lag.quarter': lag('a quarter of the load', 1 / 4),
    'lag.half': lag('half load', 1 / 2),
    'lag.threeQuarters': lag('three quarters of the load', 3 / 4),
    'lag.full': lag('full load', 1),
  },
  { 'failover.kill': { what: 'a leader is killed', make: () => new FailoverScenario('kill') } },
  { 'size.16': size(16), 'size.256': size(256), 'size.2048': size(2048), 'size.16384': size(16_384) },
  { 'brokers.1': brokers(1), 'brokers.2': brokers(2), 'brokers.3': brokers(3), 'brokers.5': brokers(5) },
  {
    'partitions.1': partitions(1, 'html'),
    'partitions.3': partitions(3, 'html'),
    'partitions.30': partitions(30, 'html'),
    'partitions.1000': partitions(1000, 'all'),
  },
  {
    'durability.memory': { what: 'records in memory', make: cluster(durable), only: 'all' },
    'durability.os': {
      what: 'records written to files',
      make: cluster({ ...durable, durability: 'os' }),
      only: 'all',
    },
    'durability.fsync': {
      what: 'files synced before each acknowledgement',
      make: cluster({ ...durable, durability: 'fsync' }),
      only: 'all',
    },
  },
  {
    'fsync.one': {
      what: 'one record at a time, synced',
      make: cluster({ ...durable, durability: 'fsync', load: singleLoad(1) }),
      only: 'all',
    },
    'fsync.1024': {
      what: '1,024 records at a time, synced',
      make: cluster({ ...durable, durability: 'fsync', load: singleLoad(1024) }),
      only: 'all',
    },
  },
  {
    'consume.records': {
      what: 'a consumer reads with for await',
      make: () => new ConsumeScenario('records'),
      only: 'all',
    },
    'consume.batches': {
      what: 'a consumer reads with batches()',
      make: () => new ConsumeScenario('batches'),
      only: 'all',
    },
    'consume.run': {
      what: 'a consumer reads with run(handler)',
      make: () => new ConsumeScenario('run'),
      only: 'all',
    },
  },
  {
    'end-to-end': {
      what: 'from send to the handler of a consumer, at a tenth of the load',
      make: () => new EndToEndScenario(),
      only: 'all',
      pace: 1 / 10,
    },
  },
  {
    queue: {
      what: 'jobs are sent, processed and acknowledged; one broker, in files',
      make: () => new QueueScenario(),
      only: 'all',
    },
  },
  {
    'failover.hang': {
      what: 'a leader hangs, and is fenced after one second',
      make: () => new FailoverScenario('hang'),
      only: 'all',
    },
  },
  ...PEERS,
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
  return [...known, names.filter((name) => SCENARIOS[name] === undefined)];
}
