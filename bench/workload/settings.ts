// A custom workload: `--callers 128 --size 256 --seconds 30 --brokers 1,3 --acks all --over tcp`.
import { totalmem } from 'node:os';
import type { Acks } from '../../src/index.ts';
import { ClusterScenario } from '../measure/cluster-scenario.ts';
import { oneProducer, TcpScenario, tidemarkServer } from '../measure/log-scenario.ts';
import type { ScenarioEntry } from '../measure/scenario.ts';
import { keyedLoad, singleLoad } from './load.ts';
import { NUMBER_BYTES } from './records.ts';

export interface Workload {
  readonly callers: number;
  readonly size: number;
  readonly brokers: readonly number[];
  readonly acks: readonly Acks[];
  readonly keys: 'random' | 'none';
  readonly over: 'memory' | 'tcp';
}

/** A promise, the record, and its copies on the way to a broker. */
const callerBytes = (size: number): number => 2_000 + 4 * size;

/** One scenario for each cluster and level of acks. The name of a scenario says all that its process needs to know. */
export function scenarioNamesOf({ brokers, callers, size, acks, keys, over }: Workload): string[] {
  const suffix = keys === 'none' ? ' keys=none' : '';
  return brokers.flatMap((count) =>
    acks.map(
      (level) => `brokers=${count} callers=${callers} size=${size} acks=${level} over=${over}${suffix}`,
    ),
  );
}

/** The settings in a scenario's name, such as `acks=1`, that at least one of the other scenarios does not share. */
export function differencesOf(name: string, others: readonly string[]): string[] {
  return name.split(' ').filter((setting) => others.some((other) => !other.split(' ').includes(setting)));
}

/** Pairs each scenario with the first earlier scenario that differs from it in only one setting. */
export function customRatios(names: readonly string[]): [of: string, to: string][] {
  return names.flatMap((name, index) => {
    const baseline = names.slice(0, index).find((other) => differencesOf(name, [other]).length === 1);
    return baseline === undefined ? [] : [[name, baseline]];
  });
}

/** Returns undefined for other names. */
export function customScenario(name: string): ScenarioEntry | undefined {
  const found = /^brokers=(\d+) callers=(\d+) size=(\d+) acks=(all|0|1) over=(memory|tcp)( keys=none)?$/.exec(
    name,
  );
  if (found === null) return undefined;
  const [brokers, callers, size] = found.slice(1, 4).map(Number);
  const acks = found[4] === 'all' ? 'all' : (Number(found[4]) as 0 | 1);
  const setting = { brokers, recordBytes: size, isOnlyCounted: size < NUMBER_BYTES };
  const hasKeys = found[6] === undefined;
  const loadOf = hasKeys ? keyedLoad : singleLoad;
  return {
    what: `one producer, ${hasKeys ? 'random keys' : 'no keys'}`,
    isOnlyCounted: setting.isOnlyCounted,
    make: () =>
      found[5] === 'tcp'
        ? new TcpScenario(() => tidemarkServer(setting), oneProducer(loadOf(callers, size), acks))
        : new ClusterScenario({ ...setting, acks, load: loadOf(callers, size) }),
  };
}

/** Returns an error message if the workload needs more memory than this machine has. */
export function checkWorkload({ callers, size }: Workload): string | undefined {
  const needed = callers * callerBytes(size);
  if (needed < totalmem() / 2) return undefined;
  const gib = (bytes: number): string => `${(bytes / 2 ** 30).toFixed(1)} GiB`;
  return `${callers} callers would need about ${gib(needed)}, and this machine has ${gib(totalmem())}. Try fewer --callers.`;
}
