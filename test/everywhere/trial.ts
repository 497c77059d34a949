// What the checks of our client ask for. They are the same wherever the client runs.
import * as assert from 'uvu/assert';
import type { Client, ReadRecord, TopicConfigInput } from '../../src/index.ts';
import { outcomeOf } from '../engine/client/error-assertions.ts';

/** What a cluster in this process and a client of another one have in common. */
export type AnyClient = Pick<Client, 'admin' | 'consumer' | 'producer' | 'queue' | 'read'>;

/** Rejects if the client does not do what it should. May resolve to what it does instead: see `attempt`. */
export type Check = (trial: Trial) => Promise<unknown>;
export type Checks = Readonly<Record<string, Check>>;

/** In the table of differences: what there is everywhere, and what the cluster does not have. */
export const YES = 'yes';
const NO = 'no';

/** What a check may use. */
export interface Trial {
  readonly client: AnyClient;
  /** A name for a topic, a queue or a group that no other check uses. */
  name(): string;
  /** Creates a topic, and resolves to its name. */
  topic(partitions?: number, config?: TopicConfigInput): Promise<string>;
  /** All records of a partition, from the first one on. */
  records(topic: string, partition?: number): Promise<ReadRecord[]>;
  values(topic: string, partition?: number): Promise<string[]>;
}

/** All names begin with the prefix, because a cluster may have others from an earlier run. */
export function trialOf(client: AnyClient, prefix: string): Trial {
  let names = 0;
  const name = (): string => `${prefix}-${++names}`;
  const records = async (topic: string, partition = 0): Promise<ReadRecord[]> => {
    const found: ReadRecord[] = [];
    for (let offset = 0; ; ) {
      const page = await client.read(topic, { partition, offset });
      found.push(...page.records);
      if (page.nextOffset >= page.hwm) return found;
      offset = page.nextOffset;
    }
  };
  return {
    client,
    name,
    records,
    async topic(partitions = 1, config = {}) {
      const topic = name();
      await client.admin.createTopic(topic, { partitions, config });
      return topic;
    },
    values: async (topic, partition) => (await records(topic, partition)).map(({ value }) => String(value)),
  };
}

/** For what some clusters do not have: then the client has to say so. */
export async function attempt(act: () => unknown): Promise<string> {
  const outcome = await outcomeOf((async () => act())());
  if (!(outcome instanceof Error)) return YES;
  assert.is((outcome as { code?: string }).code, 'UNSUPPORTED', `${outcome}`);
  return NO;
}
