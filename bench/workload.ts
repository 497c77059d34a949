// A custom workload: `--callers 128 --size 256 --seconds 30 --brokers 1,3 --acks all --over tcp`.
import { totalmem } from 'node:os';
import type { Acks } from '../src/index.ts';
import { NUMBER_BYTES } from './arrivals.ts';
import { ClusterScenario } from './cluster-scenario.ts';
import { keyedLoad } from './load.ts';
import type { ScenarioEntry } from './scenario.ts';
import { oneProducer, TcpScenario, tidemarkServer } from './tcp-scenario.ts';

export interface Workload {
  readonly callers: number;
  readonly size: number;
  readonly acks: Acks;
  readonly over: 'memory' | 'tcp';
}

/** A promise, the record, and its copies on the way to a broker. */
const callerBytes = (size: number): number => 2_000 + 4 * size;

/** The name of a scenario says all that its process needs to know. */
export function scenarioNameOf({ callers, size, acks, over }: Workload, brokers: number): string {
  return `brokers=${brokers} callers=${callers} size=${size} acks=${acks} over=${over}`;
}

/** Returns undefined for other names. */
export function customScenario(name: string): ScenarioEntry | undefined {
  const found = /^brokers=(\d+) callers=(\d+) size=(\d+) acks=(all|0|1) over=(memory|tcp)$/.exec(name);
  if (found === null) return undefined;
  const [brokers, callers, size] = found.slice(1, 4).map(Number);
  const acks = found[4] === 'all' ? 'all' : (Number(found[4]) as 0 | 1);
  const setting = { brokers, recordBytes: size, isOnlyCounted: size < NUMBER_BYTES };
  return {
    what: 'callers share one producer',
    isOnlyCounted: setting.isOnlyCounted,
    make: () =>
      found[5] === 'tcp'
        ? new TcpScenario(() => tidemarkServer(setting), oneProducer(keyedLoad(callers, size), acks))
        : new ClusterScenario({ ...setting, acks, load: keyedLoad(callers, size) }),
  };
}

/** Returns an error message if the workload needs more memory than this machine has. */
export function checkWorkload({ callers, size }: Workload): string | undefined {
  const needed = callers * callerBytes(size);
  if (needed < totalmem() / 2) return undefined;
  const gib = (bytes: number): string => `${(bytes / 2 ** 30).toFixed(1)} GiB`;
  return `${callers} callers would need about ${gib(needed)}, and this machine has ${gib(totalmem())}. Try fewer --callers.`;
}
