// Checks of arguments that need no knowledge of the cluster: brokers, racks, and lists of partitions and
// names.

import {
  isPlainObject,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../common/errors.ts';
import type { Isolation } from '../common/types.ts';
import { RACK } from '../core/metadata/records.ts';
import type { PartitionName, PartitionReplicas } from '../shared/admin-requests.ts';

/** Maps broker ids to racks, or lists the racks of the brokers from 1 on. */
export type Racks = readonly string[] | { readonly [broker: number]: string };

export interface AddBrokerOptions {
  /** The broker's rack: a topic's replicas are spread over racks. */
  readonly rack?: string;
}

export interface RemoveBrokerOptions {
  /** Move its replicas to other brokers first. */
  readonly reassign?: boolean;
  /** Limits the copies, like the option of admin.reassign. */
  readonly throttleBytesPerSecond?: number;
  /** How long to wait for the moves; default ten minutes. Moves that have begun go on after that. */
  readonly timeoutMs?: number;
}

export interface CloseOptions {
  /**
   * How long to wait for the records and jobs that are being processed. Default: 30 s. If this is set, the
   * cluster closes its files within 5 s more, even if a disk does not answer.
   */
  readonly timeoutMs?: number;
}

const REMOVAL_TIMEOUT_DEFAULT_MS = 600_000;
const CLOSE_LIMIT_MS = 30_000;
/** The largest value of a timer, and of a time in a request. */
export const TIME_MAX_MS = 2 ** 31 - 1;

export function checkBroker(id: unknown, what = 'the id of a broker'): number {
  return requireInteger(what, id, 1);
}

export function checkRacks(given: unknown): ReadonlyMap<number, string> {
  if (given === undefined) return new Map();
  if (!Array.isArray(given) && !isPlainObject(given)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `racks must be an array of names, one for each broker, or an object of names by broker id, such as { 1: 'a', 2: 'b' }; got ${show(given)}.`,
    );
  }
  const named = Array.isArray(given)
    ? Array.from(given, (rack, n): [number, unknown] => [n + 1, rack])
    : Object.entries(given).map(([id, rack]): [number, unknown] => [checkRackKey(id), rack]);
  return new Map(named.map(([id, rack]) => [id, checkRack(`the rack of broker ${id}`, rack)]));
}

function checkRackKey(id: string): number {
  if (/^[1-9]\d{0,8}$/.test(id)) return Number(id);
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `racks must have broker ids as keys, such as { 1: 'a', 2: 'b' }; got the key ${show(id)}.`,
  );
}

export function checkRack(what: string, rack: unknown): string {
  if (typeof rack === 'string' && RACK.test(rack)) return rack;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `${what} must be a string of 1 to 255 characters; got ${show(rack)}.`,
  );
}

export function checkAddition(options: AddBrokerOptions): string | undefined {
  requireOptions('addBroker options', options, ['rack']);
  return options.rack === undefined ? undefined : checkRack('rack', options.rack);
}

export function checkRemoval(options: RemoveBrokerOptions): {
  readonly reassign: boolean;
  readonly throttle: number | undefined;
  readonly timeoutMs: number;
} {
  requireOptions('removeBroker options', options, ['reassign', 'throttleBytesPerSecond', 'timeoutMs']);
  const { reassign = false, throttleBytesPerSecond, timeoutMs = REMOVAL_TIMEOUT_DEFAULT_MS } = options;
  return {
    reassign: requireOneOf('reassign', reassign, [true, false]),
    throttle: checkThrottle(throttleBytesPerSecond),
    timeoutMs: requireInteger('timeoutMs', timeoutMs, 1),
  };
}

/** Returns how long to wait for handlers. */
export function checkClose(options: CloseOptions): number {
  requireOptions('close options', options, ['timeoutMs']);
  const timeoutMs = requireInteger('timeoutMs', options.timeoutMs ?? CLOSE_LIMIT_MS, 0, TIME_MAX_MS);
  // Callers add a few seconds, and a longer timer would end at once.
  return Math.min(timeoutMs, TIME_MAX_MS / 2);
}

export function checkBrokers(given: unknown): void {
  if (!Array.isArray(given) || given.length === 0) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `brokers must be an array of at least one broker id; got ${show(given)}.`,
    );
  }
  for (const id of given) checkBroker(id, 'a broker in brokers');
}

export function checkThrottle(given: unknown): number | undefined {
  return given === undefined ? undefined : requireInteger('throttleBytesPerSecond', given, 1);
}

export function checkReassignments(given: unknown): PartitionReplicas[] {
  const example = "[{ topic: 'orders', partition: 0, replicas: [1, 2] }]";
  if (!Array.isArray(given) || given.length === 0) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `reassign takes the name of a topic, or an array of partitions such as ${example}; got ${show(given)}.`,
    );
  }
  return given.map((each) => {
    requireOptions('a reassignment', each, ['topic', 'partition', 'replicas']);
    const { replicas } = each;
    if (!Array.isArray(replicas)) {
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `replicas must be an array of broker ids, the preferred leader first; got ${show(replicas)}.`,
      );
    }
    return {
      ...checkPartitionName(each),
      replicas: replicas.map((id) => requireInteger('a replica', id, 1)),
    };
  });
}

/** `what` names the argument in error messages. */
export function checkPartitionNames(what: string, given: unknown): PartitionName[] {
  if (!Array.isArray(given) || given.length === 0) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `${what} must be an array of partitions such as [{ topic: 'orders', partition: 0 }]; got ${show(given)}.`,
    );
  }
  return given.map((each) => {
    requireOptions('a partition', each, ['topic', 'partition']);
    return checkPartitionName(each);
  });
}

function checkPartitionName({ topic, partition }: { topic?: unknown; partition?: unknown }): PartitionName {
  if (typeof topic !== 'string')
    throw new TidemarkError('INVALID_ARGUMENT', `topic must be the name of a topic; got ${show(topic)}.`);
  return { topic, partition: requireInteger('partition', partition, 0) };
}

/** `what` names the argument in error messages, `ofWhat` the kind of things that it lists. */
export function checkNames(what: string, ofWhat: string, given: unknown): string[] {
  const wrong = Array.isArray(given) ? given.findIndex((name) => typeof name !== 'string') : undefined;
  if (wrong === -1) return [...(given as string[])];
  const got = wrong === undefined ? show(given) : `${show((given as unknown[])[wrong])} in it`;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `${what} must be an array of the names of ${ofWhat}; got ${got}.`,
  );
}

/**
 * The default differs from that of Kafka's Java client, which also reads aborted records, for the sake of
 * programs from before transactions. Every program with transactions needs 'read_committed', and without
 * transactions there is no difference.
 */
export function checkIsolation(given: unknown = 'read_committed'): Isolation {
  return requireOneOf('isolation', given as Isolation, ['read_committed', 'read_uncommitted']);
}
