// A configuration is the set of voters. This file encodes configurations as `config` entries, and tracks which
// configuration applies at each log index.
import { assert } from './assert.ts';
import { type Configuration, isSameMember, type Member, type RaftEntry } from './types.ts';

export const emptyConfiguration: Configuration = { voters: [] };

export function encodeConfiguration({ voters }: Configuration): Uint8Array {
  const plain = voters.map(({ id, directoryId }) => ({ id, directoryId }));
  return new TextEncoder().encode(JSON.stringify({ voters: plain }));
}

/** Decodes a `config` entry. Throws if the data is invalid, because a log read from disk may contain anything. */
export function decodeConfiguration(data: Uint8Array): Configuration {
  const text = new TextDecoder().decode(data);
  const voters = votersIn(text);
  if (voters === undefined) {
    throw new Error(`A "config" entry of the metadata log contains no list of voters: ${text.slice(0, 100)}`);
  }
  return checkedConfiguration({ voters });
}

function votersIn(text: string): Member[] | undefined {
  let value: { voters?: unknown } | null;
  try {
    value = JSON.parse(text);
  } catch {
    return undefined;
  }
  if (value === null || typeof value !== 'object' || !Array.isArray(value.voters)) return undefined;
  const voters: Member[] = [];
  for (const voter of value.voters) {
    if (!Number.isSafeInteger(voter?.id) || typeof voter.directoryId !== 'string') return undefined;
    voters.push({ id: voter.id, directoryId: voter.directoryId });
  }
  return voters;
}

/** Returns the voters sorted by id and frozen. Asserts that the ids are unique. */
export function checkedConfiguration({ voters }: Configuration): Configuration {
  const sorted = [...voters].sort((one, other) => one.id - other.id);
  for (let at = 1; at < sorted.length; at++) {
    assert(sorted[at - 1].id !== sorted[at].id, `voter ${sorted[at].id} is in a configuration twice`);
  }
  return Object.freeze({ voters: Object.freeze(sorted) });
}

export function votersWith({ voters }: Configuration, voter: Member): Configuration {
  return checkedConfiguration({ voters: [...voters, voter] });
}

export function votersWithout({ voters }: Configuration, voter: Member): Configuration {
  return checkedConfiguration({ voters: voters.filter((other) => !isSameMember(other, voter)) });
}

export function isVoter({ voters }: Configuration, member: Member): boolean {
  return voters.some((voter) => isSameMember(voter, member));
}

/**
 * Tracks the configurations in a node's log. The first comes from the snapshot, or consists of the initial voters if
 * there is no snapshot. Each later `config` entry adds another.
 */
export class ConfigurationHistory {
  /** In index order. The first is committed, and the last is in effect. */
  #entries: { readonly index: number; readonly configuration: Configuration }[];

  constructor(index: number, base: Configuration) {
    this.#entries = [{ index, configuration: checkedConfiguration(base) }];
  }

  get latest(): Configuration {
    return this.#entries[this.#entries.length - 1].configuration;
  }

  get latestIndex(): number {
    return this.#entries[this.#entries.length - 1].index;
  }

  /** The configuration that applied after the entry `index`. */
  at(index: number): Configuration {
    const found = this.#entries.findLast((entry) => entry.index <= index);
    assert(found !== undefined, `the configuration at ${index} is no longer known`);
    return found.configuration;
  }

  /** Whether the member is a voter in the configuration at `index` or in a later one. */
  isVoterSince(index: number, member: Member): boolean {
    const since = this.#entries.findLastIndex((entry) => entry.index <= index);
    return this.#entries.slice(since).some(({ configuration }) => isVoter(configuration, member));
  }

  append({ index, kind, data }: RaftEntry): void {
    if (kind !== 'config') return;
    assert(index > this.latestIndex, `the configuration at ${index} is out of order`);
    this.#entries.push({ index, configuration: decodeConfiguration(data) });
  }

  truncateFrom(index: number): void {
    assert(index > this.#entries[0].index, `the configuration at ${this.#entries[0].index} is committed`);
    while (this.latestIndex >= index) this.#entries.pop();
  }

  /** Drops the configurations that applied only before `index`. */
  compact(index: number): void {
    const configuration = this.at(index);
    this.#entries = [{ index, configuration }, ...this.#entries.filter((entry) => entry.index > index)];
  }

  restart(index: number, configuration: Configuration): void {
    this.#entries = [{ index, configuration: checkedConfiguration(configuration) }];
  }
}

export function majorityOf(count: number): number {
  return Math.floor(count / 2) + 1;
}

/** The largest value that a majority has reached. `values` has one value for each voter. */
export function reachedByMajority(values: readonly number[]): number {
  if (values.length === 0) return Number.NEGATIVE_INFINITY;
  const descending = [...values].sort((one, other) => (one < other ? 1 : one > other ? -1 : 0));
  return descending[majorityOf(values.length) - 1];
}
