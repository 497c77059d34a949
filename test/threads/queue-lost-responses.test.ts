// A leader assigns jobs to a worker, and the worker never hears of it.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openSession } from '../../src/cluster/client/open.ts';
import type { Link } from '../../src/engine/client/link.ts';
import type { Session } from '../../src/engine/client/session.ts';
import { TidemarkError } from '../../src/engine/common/errors.ts';
import { JobHolder } from '../../src/queue/client/holder.ts';
import { settingsOf } from '../../src/queue/client/queue-options.ts';
import { JobOutcome, receiveJobs } from '../../src/queue/protocol/queues.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withCluster } from './fixtures.ts';

/** Loses the responses to requests for jobs while `isLossy` says so. */
function lossy(session: Session, isLossy: () => boolean): Session {
  const linkTo = session.link.bind(session);
  session.link = (broker) => {
    const link = linkTo(broker) as Link;
    const request: Link['request'] = async (api, ...rest) => {
      const response = await link.request(api, ...rest);
      if ((api as unknown) === receiveJobs && isLossy())
        throw new TidemarkError('BROKER_FAILED', 'The connection has ended.');
      return response;
    };
    return { request } as Link;
  };
  return session;
}

test('jobs whose response was lost come again at once; those that are held stay so', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const queue = cluster.queue<number>('q');
    await queue.sendBatch(Array.from({ length: 10 }, (_, value) => ({ value })));
    let isLossy = false;
    const session = lossy(await openSession(cluster.addresses, 10_000), () => isLossy);
    const { partitions } = await session.topic('q');
    const holder = new JobHolder({
      session,
      topic: 'q',
      settings: settingsOf({ leaseMs: 60_000 }),
      lost: () => undefined,
      warn: () => undefined,
    });
    const receive = async (max: number) => holder.receive(partitions[0].leader, partitions, max, 0);
    const held = await receive(3);
    isLossy = true;
    await assertRejected(receive(5), 'BROKER_FAILED');
    assert.is((await queue.stats()).running, 8);
    isLossy = false;
    const rest = await receive(10);
    assert.equal(
      rest.map(({ record, attempt }) => [String(record.value), attempt]),
      ['3', '4', '5', '6', '7', '8', '9'].map((value) => [value, 1]),
    );
    await Promise.all([...held, ...rest].map((job) => job.settle(JobOutcome.DONE)));
    assert.is((await queue.stats()).running, 0);
    await session.close('client');
  }));

test.run();
