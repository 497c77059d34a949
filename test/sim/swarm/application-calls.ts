// An administrator's calls that need a whole Cluster: those for groups, queues and `tidemark brokers`.
import { BROKER_ACTIONS } from '../../../src/engine/shared/admin-requests.ts';
import type { Cluster } from '../../../src/index.ts';
import { SILENT } from '../../queue/api-fixtures.ts';
import { DISPOSABLE_TOPICS, MAX_BROKERS } from '../cluster/admin-calls.ts';
import type { FaultInjector } from '../cluster/fault-injector.ts';
import type { Dice } from '../dice.ts';
import type { Faults } from '../fault.ts';

export const DISPOSABLE_QUEUE = 'other-jobs';

export function applicationCalls(injector: FaultInjector, dice: Dice): Faults {
  const onMain = injector.onMain.bind(injector);
  const call = injector.call.bind(injector);
  return {
    'record deletion': onMain(({ admin }) => {
      const offset = dice.pick([-1, dice.below(10)]);
      call(
        'delete records',
        admin.deleteRecords(dice.pick(DISPOSABLE_TOPICS), { 0: offset }, { timeoutMs: 2_000 }),
      );
    }),
    // The members of 'readers' deliver at least once, so they may read their records again.
    'group change': onMain(({ admin }) => {
      const group = dice.pick(['readers', 'idle']);
      const topics = [group === 'idle' ? dice.pick(['log', 'table', 'left', ...DISPOSABLE_TOPICS]) : 'log'];
      const change = dice.pick<() => Promise<unknown>>([
        () => admin.resetOffsets(group, { topics, to: 'earliest' }),
        () => admin.resetOffsets(group, { topics, to: group === 'idle' ? 'latest' : { shiftBy: -3 } }),
        () => admin.deleteOffsets(group, topics),
        () => admin.deleteGroup(group),
      ]);
      call(`change group ${group}`, change());
    }),
    read: onMain((api) => {
      for (const { topic, partition } of dice.some(api.coordinator.image.partitions(), 1))
        call('read', (api as Cluster).read(topic, { partition, timestamp: 0 }));
    }),
    'policy change': onMain(({ admin }) => {
      const change = { set: { 'cleanup.policy': 'compact' }, timeoutMs: dice.pick([20, 2_000]) } as const;
      call('turn compaction on', admin.alterTopicConfig('table', change));
    }),
    'queue change': onMain((api) => {
      if (dice.percent(40)) call('delete queue', api.admin.deleteTopic(DISPOSABLE_QUEUE));
      else call('change queue', changeQueue(api as Cluster, dice));
    }),
    'brokers command': onMain(({ admin, coordinator }, id) => {
      const action = dice.pick(BROKER_ACTIONS);
      if (action !== 'add') call(`brokers ${action} ${id}`, admin.alterBroker({ action, id }));
      else if (coordinator.brokers.ids.length < MAX_BROKERS)
        call('brokers add', admin.alterBroker({ action }));
      return () => injector.startIfDown(id);
    }),
  };
}

export async function changeQueue(cluster: Pick<Cluster, 'queue'>, dice: Dice): Promise<void> {
  const queue = cluster.queue(DISPOSABLE_QUEUE, { logger: SILENT });
  try {
    const id = await queue.send('job', { delayMs: dice.pick([0, 60_000]) });
    const change = dice.pick<() => Promise<unknown>>([
      () => queue.pause(),
      () => queue.resume(),
      () => queue.configure({ keep: { completed: { count: dice.below(3) } } }),
      () => queue.cancel(id),
      () => queue.promote(id),
      () => queue.remove({ state: 'waiting' }),
    ]);
    await change();
  } finally {
    await queue.close();
  }
}
