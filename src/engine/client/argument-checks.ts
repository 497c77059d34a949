// Argument validation that needs no cluster state.

import {
  argumentError,
  byBroker,
  isPlainObject,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../common/errors.ts';
import { MAX_BROKERS, MAX_BROKERS_PER_PROCESS } from '../common/limits.ts';
import type { Isolation, TopicPartition } from '../common/types.ts';
import { RACK } from '../core/metadata/records.ts';
import type { PartitionReplicas } from '../shared/admin-requests.ts';

/** Maps broker ids to racks, or lists the racks in the order of the option `brokerIds`. */
export type Racks = readonly string[] | { readonly [broker: number]: string };

export interface AddBrokerOptions {
  /** From 1 to 127. Default: one more than the highest id. */
  readonly id?: number;
  /** The broker's rack. A topic's replicas are spread across racks. */
  readonly rack?: string;
  /** The 'host' or 'host:port' at which clients reach the broker. It applies until the cluster closes. */
  readonly advertise?: string;
}

export interface RemoveBrokerOptions {
  /** Moves the broker's replicas to other brokers first. */
  readonly reassign?: boolean;
  /** Throttles the moves, like the option of `admin.reassign`. */
  readonly throttleBytesPerSecond?: number;
  /** How long to wait for the moves. Default: 10 minutes. Moves that have started continue after that. */
  readonly timeoutMs?: number;
}

export interface CloseOptions {
  /**
   * How long to wait for running handlers. Default: 30 seconds.
   *
   * If you set this option, it also limits the rest of the close, even if a disk is unresponsive. The last writes get 2
   * more seconds. Brokers that this thread started then get another 3 seconds to close their files.
   */
  readonly timeoutMs?: number;
}

const DEFAULT_REMOVAL_TIMEOUT_MS = 600_000;
/** The maximum delay of a timer, and the maximum timeout in a request. */
export const MAX_TIMEOUT_MS = 2 ** 31 - 1;

export function checkBroker(id: unknown, what = 'the id of a broker'): number {
  return requireInteger(what, id, 1);
}

/** Validates the option `brokerIds`. The ids are not sorted, because lists such as `racks` have the same order. */
export function checkBrokerIds(value: unknown, count: number | undefined): readonly number[] | undefined {
  if (value === undefined) return undefined;
  if (!Array.isArray(value) || value.length !== (count ?? value.length))
    throw argumentError('brokerIds must be an array with one id for each broker', value);
  requireInteger('the number of brokers', value.length, 1, MAX_BROKERS_PER_PROCESS);
  const ids = Array.from(value, checkNewBroker);
  const duplicate = ids.find((id, n) => ids.indexOf(id) !== n);
  if (duplicate === undefined) return ids;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `Each broker needs its own id, but ${duplicate} is given twice.`,
  );
}

function checkNewBroker(id: unknown): number {
  return requireInteger('the id of a broker', id, 1, MAX_BROKERS - 1);
}

export function checkRacks(value: unknown, ids?: readonly number[]): ReadonlyMap<number, string> {
  if (value === undefined) return new Map();
  if (!Array.isArray(value) && !isPlainObject(value))
    throw argumentError(
      "racks must be an array of names, one for each broker, or an object of names by broker id, such as { 1: 'a', 2: 'b' }",
      value,
    );
  const named = byBroker('racks', value, ids);
  return new Map(named.map(([id, rack]) => [id, checkRack(`the rack of broker ${id}`, rack)]));
}

export function checkRack(what: string, rack: unknown): string {
  if (typeof rack === 'string' && RACK.test(rack)) return rack;
  throw argumentError(`${what} must be a string of 1 to 255 characters`, rack);
}

export function checkAddition(options: AddBrokerOptions): void {
  requireOptions('addBroker options', options, ['id', 'rack', 'advertise']);
  if (options.id !== undefined) checkNewBroker(options.id);
  if (options.rack !== undefined) checkRack('rack', options.rack);
}

export function checkRemoval(options: RemoveBrokerOptions): {
  readonly reassign: boolean;
  readonly throttle: number | undefined;
  readonly timeoutMs: number;
} {
  requireOptions('removeBroker options', options, ['reassign', 'throttleBytesPerSecond', 'timeoutMs']);
  const { reassign = false, throttleBytesPerSecond, timeoutMs = DEFAULT_REMOVAL_TIMEOUT_MS } = options;
  return {
    reassign: requireOneOf('reassign', reassign, [true, false]),
    throttle: checkThrottle(throttleBytesPerSecond),
    timeoutMs: requireInteger('timeoutMs', timeoutMs, 1),
  };
}

export function checkBrokers(value: unknown): void {
  if (!Array.isArray(value) || value.length === 0)
    throw argumentError('brokers must be an array of at least one broker id', value);
  for (const id of value) checkBroker(id, 'a broker in brokers');
}

export function checkThrottle(value: unknown): number | undefined {
  return value === undefined ? undefined : requireInteger('throttleBytesPerSecond', value, 1);
}

export function checkReassignments(value: unknown): PartitionReplicas[] {
  const example = "[{ topic: 'orders', partition: 0, replicas: [1, 2] }]";
  if (!Array.isArray(value) || value.length === 0)
    throw argumentError(
      `reassign takes the name of a topic, or an array of partitions such as ${example}`,
      value,
    );
  return value.map((each) => {
    requireOptions('a reassignment', each, ['topic', 'partition', 'replicas']);
    const { replicas } = each;
    if (!Array.isArray(replicas))
      throw argumentError('replicas must be an array of broker ids, the preferred leader first', replicas);
    return {
      ...checkPartitionName(each),
      replicas: replicas.map((id) => requireInteger('a replica', id, 1)),
    };
  });
}

/** Validates an array of `{ topic, partition }`. `what` names the argument in error messages. */
export function checkPartitionNames(what: string, value: unknown): TopicPartition[] {
  if (!Array.isArray(value) || value.length === 0)
    throw argumentError(
      `${what} must be an array of partitions such as [{ topic: 'orders', partition: 0 }]`,
      value,
    );
  return value.map((each) => {
    requireOptions('a partition', each, ['topic', 'partition']);
    return checkPartitionName(each);
  });
}

function checkPartitionName({ topic, partition }: { topic?: unknown; partition?: unknown }): TopicPartition {
  if (typeof topic !== 'string') throw argumentError('topic must be the name of a topic', topic);
  return { topic, partition: requireInteger('partition', partition, 0) };
}

/** Validates an array of names. Error messages call the argument `what`, and its items `ofWhat`, such as 'topics'. */
export function checkNames(what: string, ofWhat: string, value: unknown): string[] {
  const wrong = Array.isArray(value) ? value.findIndex((name) => typeof name !== 'string') : undefined;
  if (wrong === -1) return [...(value as string[])];
  const got = wrong === undefined ? show(value) : `${show((value as unknown[])[wrong])} in it`;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `${what} must be an array of the names of ${ofWhat}; got ${got}.`,
  );
}

/**
 * Validates the option `isolation`. The default is 'read_committed': applications with transactions need it, and it
 * makes no difference to other applications. Kafka's Java client defaults to 'read_uncommitted', for compatibility with
 * applications that predate transactions.
 */
export function checkIsolation(value: unknown = 'read_committed'): Isolation {
  return requireOneOf('isolation', value as Isolation, ['read_committed', 'read_uncommitted']);
}
