// The kinds of simulation.
import { runCluster } from './cluster/simulation.ts';
import { runGroups } from './groups/simulation.ts';
import { runQueue } from './queue/simulation.ts';
import { runSeed } from './simulation.ts';
import { runTransactions } from './transactions/simulation.ts';
import type { Violation } from './world.ts';

export const KINDS = ['quorum', 'cluster', 'queue', 'transactions', 'groups'] as const;

/**
 * quorum: only the voters of the metadata. cluster: a whole cluster with clients. queue: workers and a partition. transactions:
 * a whole cluster with transactional producers. groups: a consumer group.
 */
export type Kind = (typeof KINDS)[number];

/** The default length of a run, in simulated seconds. */
export const SECONDS: Readonly<Record<Kind, number>> = {
  quorum: 30,
  cluster: 10,
  queue: 10,
  transactions: 10,
  groups: 10,
};

export interface Played {
  readonly kind: Kind;
  readonly seed: number;
  readonly violation: Violation | undefined;
  readonly simulatedMs: number;
  readonly events: number;
  /** Covers all events: two runs of a seed are equal if their hashes are. */
  readonly hash: number;
  /** The setup of the run in words. */
  readonly what: string;
  readonly counts: Readonly<Record<string, number>>;
}

export interface PlayOptions {
  readonly seconds: number;
  /** Gets a line for every event. */
  readonly trace?: ((line: string) => void) | undefined;
}

export async function play(kind: Kind, seed: number, options: PlayOptions): Promise<Played> {
  if (kind === 'quorum') {
    const { plan, entries, terms, ...rest } = await runSeed(seed, options);
    return { kind, what: `${plan.voters} voters, ${plan.layout}`, counts: { entries, terms }, ...rest };
  }
  if (kind === 'queue') {
    const { workers, ...rest } = await runQueue(seed, options);
    return { kind, what: `${workers} workers`, ...rest };
  }
  if (kind === 'groups') return { kind, what: 'two groups', ...(await runGroups(seed, options)) };
  if (kind === 'transactions') {
    const { plan, ...rest } = await runTransactions(seed, options);
    return { kind, what: `${plan.brokers} brokers, ${plan.durability}`, ...rest };
  }
  const { plan, records, ...rest } = await runCluster(seed, options);
  return { kind, what: `${plan.brokers} brokers, ${plan.durability}`, counts: { records }, ...rest };
}
