import type { Isolation } from '../../engine/common/types.ts';

/** The types of resources that have config properties. */
export const RESOURCE = { topic: 2, broker: 4, group: 32 } as const;

/** Where the value of a config property comes from. */
export const CONFIG_SOURCE = { topic: 1, broker: 2, allBrokers: 3, cluster: 4, default: 5 } as const;

/** The operations of IncrementalAlterConfigs. `append` and `subtract` apply to properties whose value is a list. */
export const CONFIG_OPERATION = { set: 0, delete: 1, append: 2, subtract: 3 } as const;

const READ_COMMITTED = 1;

/** Returns the number of an isolation level in Fetch and ListOffsets. */
export function isolationLevelOf(isolation: Isolation): number {
  return isolation === 'read_committed' ? READ_COMMITTED : 0;
}

export function isolationOf(level: number): Isolation {
  return level === READ_COMMITTED ? 'read_committed' : 'read_uncommitted';
}

export const SCRAM_MECHANISM = { 'SCRAM-SHA-256': 1, 'SCRAM-SHA-512': 2 } as const;
