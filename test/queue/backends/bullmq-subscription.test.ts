// Reads events from a fake PostgreSQL, in which the test decides when each event is committed.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BullMQSubscription } from '../../../src/queue/backends/bullmq/subscription.ts';
import { ignore } from '../api-fixtures.ts';

class FakeStore {
  readonly isPostgres = true;
  readonly queue = { name: 'q' };
  readonly bull = { array2obj: (fields: object) => fields };
  readonly onReached = ignore;
  readonly #committed: [id: string, fields: object][] = [];
  #lastId = 0;
  #onCommit: () => void = ignore;

  /** Gives an event its id. Readers see the event only after the returned function has committed it. */
  begin(fields: object): () => string {
    const id = `${++this.#lastId}`;
    return () => {
      this.#committed.push([id, fields]);
      this.#committed.sort(([one], [other]) => Number(one) - Number(other));
      this.#onCommit();
      return id;
    };
  }

  async publish(event: string, fields: object): Promise<string> {
    return this.begin({ event, ...fields })();
  }

  call<T>(operation: () => T): T {
    return operation();
  }

  waitToClose(work: Promise<unknown>): Promise<unknown> {
    return work;
  }

  newReader() {
    const after = (cursor: string) => this.#committed.filter(([id]) => Number(id) > Number(cursor));
    const readEvents = async (cursor: string) => {
      if (after(cursor).length === 0)
        await new Promise<void>((resolve) => {
          this.#onCommit = resolve;
        });
      return after(cursor).length === 0 ? null : [['events', after(cursor)]];
    };
    return { readEvents, disconnect: ignore, close: ignore };
  }
}

test('an event that is committed late arrives, however often the reader has caught up meanwhile', async () => {
  const store = new FakeStore();
  const completed: string[] = [];
  const subscription = new BullMQSubscription(
    store as never,
    { onEvent: (_, id) => completed.push(id), onGap: ignore },
    (operation) => operation(),
  );
  await subscription.setTypes(['completed']);
  await subscription.catchUp();
  const commit = store.begin({ event: 'completed', jobId: '1' });
  for (let round = 0; round < 5; round++) await subscription.catchUp();
  commit();
  await subscription.catchUp();
  assert.equal(completed, ['1']);
  await subscription.close();
});

test.run();
