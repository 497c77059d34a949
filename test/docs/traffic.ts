// Loads a web server as a reverse proxy does: over connections that stay open, and are hardly ever idle.
import { once } from 'node:events';
import { Agent, type IncomingMessage, request } from 'node:http';
import { json } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import type { Queue } from '../../src/index.ts';

const CONNECTIONS = 8;

/** By default, a fast server would complete more jobs than its queue keeps for assertStored(). */
export const KEEP_ALL = { completed: { count: 1_000_000 } };

/** Posts to a route that responds with the id of a job, until the server is gone. */
export class Traffic {
  /** The jobs that the server has acknowledged. */
  readonly ids: string[] = [];
  readonly ended: Promise<unknown>;
  readonly #agent = new Agent({ keepAlive: true });

  constructor(url: string) {
    const clients = Array.from({ length: CONNECTIONS }, () => this.#post(url));
    this.ended = Promise.allSettled(clients).then(() => this.#agent.destroy());
  }

  async #post(url: string): Promise<never> {
    for (;;) {
      const posted = request(url, { method: 'POST', agent: this.#agent }).end();
      const [response] = (await once(posted, 'response')) as [IncomingMessage];
      if ((response.statusCode as number) < 300) this.ids.push(((await json(response)) as { id: string }).id);
      else await once(response.resume(), 'end');
    }
  }
}

export async function assertStored(queue: Queue, ids: readonly string[]): Promise<void> {
  const jobs = await Promise.all(ids.map((id) => queue.get(id)));
  assert.equal(
    ids.filter((_, index) => jobs[index] === undefined),
    [],
  );
}
