import type { QueueOptions } from '../../../src/index.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { CHECKS } from '../../queue/suite/suite.ts';
import { type Place, runCheck } from '../../queue/suite/trial.ts';
import type { AnyClient, Check, Checks } from '../trial.ts';

function placeOf(client: AnyClient): Place {
  async function open<Value, Result>(name: string, options: QueueOptions<Value>) {
    const queue = client.queue<Value, Result>(name, options);
    await queue.ready();
    return queue;
  }
  return { name: 'data directory', client, open };
}

const ofSuite = CHECKS.filter(({ check }) => check.tag === 'everywhere').map(
  ({ name, check }): [string, Check] => [
    name,
    (trial) => runCheck(check, placeOf(trial.client), trial.name()),
  ],
);

/** These checks do not run against Apache Kafka, which has no queues. */
export const queues: Checks = {
  ...Object.fromEntries(ofSuite),

  async 'a topic that others need is not a queue'({ client, topic }) {
    const queue = client.queue(await topic());
    await assertRejected(queue.send(1), 'INVALID_ARGUMENT');
    await queue.close();
  },
};
