// A custom workload: `--callers 128 --size 256 --seconds 30 --brokers 1,3 --acks all --over tcp`.
import { totalmem } from 'node:os';
import type { Acks } from '../src/index.ts';
import { ClusterScenario } from './cluster-scenario.ts';
import { singleLoad } from './load.ts';
import type { ScenarioEntry } from './scenario.ts';
import { producers, TcpScenario, tidemarkServer } from './tcp-scenario.ts';

export interface Workload {
  readonly callers: number;
  readonly size: number;
  readonly acks: Acks;
  readonly over: 'memory' | 'tcp';
}

/** Connections to three brokers, and a producer, with what Node.js keeps for them. */
const TCP_CALLER_BYTES = 400_000;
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
  const setting = { brokers, recordBytes: size };
  return {
    what: 'one record at a time',
    make: () =>
      found[5] === 'tcp'
        ? new TcpScenario(() => tidemarkServer(setting), producers(callers, size, acks))
        : new ClusterScenario({ ...setting, acks, load: singleLoad(callers, size) }),
  };
}

/** Each caller has at least two connections to a broker, and a broker accepts 2,000. */
const MAX_TCP_CALLERS = 500;

/** Returns an error message if the workload is more than this machine, or the brokers, can serve. */
export function checkWorkload({ callers, size, over }: Workload): string | undefined {
  if (over === 'tcp' && callers > MAX_TCP_CALLERS)
    return `${callers} callers would need more connections than a broker takes. Over TCP, --callers can be ${MAX_TCP_CALLERS} at most.`;
  const needed = callers * (callerBytes(size) + (over === 'tcp' ? TCP_CALLER_BYTES : 0));
  if (needed < totalmem() / 2) return undefined;
  const gib = (bytes: number): string => `${(bytes / 2 ** 30).toFixed(1)} GiB`;
  return `${callers} callers would need about ${gib(needed)}, and this machine has ${gib(totalmem())}. Try fewer --callers.`;
}
