// The calls about topics, groups and brokers.

import type { Problem } from './calls.ts';
import type { ClusterCalls } from './cluster-calls.ts';
import type { Handlers } from './handlers.ts';
import type { ConsoleClient } from './served-cluster.ts';

export interface ClusterApiOptions {
  /** Whether brokers can be killed, paused and isolated. */
  readonly faults: boolean;
}

export class ClusterApi {
  readonly #client: ConsoleClient;

  readonly handlers: Handlers<ClusterCalls> = {
    topics: {
      role: 'view',
      run: async () => (await this.#client.admin.listTopics()).map((name) => ({ name })),
    },
  };

  constructor(client: ConsoleClient, _options: ClusterApiOptions) {
    this.#client = client;
  }

  /** Never rejects: a cluster that does not respond is a problem too. */
  async problems(): Promise<Problem[]> {
    return [];
  }

  close(): void {}
}
