import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { GroupAdmin } from '../../../src/groups/client/group-admin.ts';
import { describeGroups } from '../../../src/groups/protocol/groups.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';

test('a description names the topics that this client may not describe, and fails for other errors', async () => {
  const member = { memberId: 'm', instanceId: null, clientId: 'c' };
  const assignment = { topicPartitions: [{ topicName: 'secret', partitions: [0] }] };
  const group = { errorCode: 0, groupState: 'Stable', members: [{ ...member, assignment }], topics: [] };
  // DescribeGroups does not know the groups of the consumer protocol.
  const request = async (api: unknown) => ({
    groups: [api === describeGroups ? { ...group, groupState: 'Dead' } : group],
  });
  const describeWith = (code: 'TOPIC_AUTHORIZATION_FAILED' | 'CLOSED') => {
    const nothing = (): undefined => undefined;
    const session = {
      ...{ clock: new FakeClock(), requireOpen: nothing, hold: nothing, release: nothing },
      metadata: {},
      findCurrentTopic: () => Promise.reject(new TidemarkError(code, 'Not this one.')),
      mayHaveGroups: async () => true,
      coordinatorOf: async () => ({ request }),
    };
    return new GroupAdmin(session as never).describe('g');
  };
  const members = [{ ...member, partitions: [{ topic: 'secret', partition: 0 }] }];
  const description = { group: 'g', state: 'stable', members, partitions: [], hiddenTopics: ['secret'] };
  assert.equal(await describeWith('TOPIC_AUTHORIZATION_FAILED'), description);
  await assertRejected(describeWith('CLOSED'), 'CLOSED');
});

test('a group that both its old and its new coordinator report is listed once', async () => {
  const request = async () => ({
    errorCode: 0,
    groups: [{ groupId: 'g', groupState: 'Stable', groupType: 'classic' }],
  });
  const nothing = (): undefined => undefined;
  const session = {
    ...{ clock: new FakeClock(), requireOpen: nothing, hold: nothing, release: nothing },
    metadata: {},
    coordinators: async () => [{ request }, { request }],
  };
  assert.equal(await new GroupAdmin(session as never).list(), [{ group: 'g', state: 'stable' }]);
});

test.run();
