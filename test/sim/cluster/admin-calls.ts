// An administrator's calls, as faults. They find more bugs than crashes do.
import { AdminRequests } from '../../../src/cluster/admin-requests.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import type { Acl } from '../../../src/index.ts';
import type { Dice } from '../dice.ts';
import type { Fault } from '../fault.ts';
import type { FaultInjector } from './fault-injector.ts';

export const MAX_BROKERS = 6;
/** The topics that may be deleted and lose records. No checker expects their records. */
export const DISPOSABLE_TOPICS = ['other-0', 'other-1'];

export function aclFor(principal: string): Acl {
  const resource = { resourceType: 'topic', resourceName: '*', patternType: 'literal' } as const;
  return { ...resource, principal, host: '*', operation: 'read', permission: 'allow' };
}

/** The request of admin.setUser(), which would hash the password in a real thread. */
export function userChange(name: string) {
  const secret = { salt: Buffer.alloc(16), iterations: 4_096, saltedPassword: Buffer.alloc(32) };
  return { type: 'alter-user', name, set: [{ mechanism: 'SCRAM-SHA-256', ...secret }], remove: [] } as const;
}

/** The calls that the engine serves by itself. Those for groups and queues are in the swarm of the public API. */
export function adminCalls(injector: FaultInjector, dice: Dice) {
  const onMain = injector.onMain.bind(injector);
  const call = injector.call.bind(injector);
  /** A short timeout lets a change be committed after its call has ended. */
  const timeout = () => ({ timeoutMs: dice.pick([2_000, 2_000, Math.ceil(dice.spread(1, 2_000))]) });
  /** Returns a number of replicas that is enough for the topic's min.insync.replicas. */
  const replicaCount = (coordinator: Coordinator, topic: string): number => {
    // Unlike `coordinator.topics`, this includes a topic whose creation has not finished.
    const minIsr = coordinator.knownTopic(topic)?.config['min.insync.replicas'];
    return Math.max(typeof minIsr === 'number' ? minIsr : 1, dice.pick([1, 2, 2, 3, 3, 4]));
  };
  return {
    reassignment: onMain(({ coordinator, admin }) => {
      const targets = dice
        .some(coordinator.image.partitions(), dice.pick([1, 1, 3]))
        .map(({ topic, partition }) => ({
          topic,
          partition,
          replicas: dice.some(coordinator.brokers.ids, replicaCount(coordinator, topic)),
        }));
      const throttleBytesPerSecond = dice.pick([undefined, undefined, 200_000]);
      if (targets.length > 0)
        call('reassign', admin.reassign(targets, { throttleBytesPerSecond, ...timeout() }));
      return dice.percent(30)
        ? () => call('cancel', admin.cancelReassignments(undefined, timeout()))
        : undefined;
    }),
    'replication factor': onMain(({ coordinator, admin }) => {
      for (const name of dice.some(coordinator.topicNames, 1))
        call(
          'resize',
          admin.reassign(name, { replicationFactor: replicaCount(coordinator, name), ...timeout() }),
        );
    }),
    rebalance: onMain(({ coordinator, admin }) => {
      const brokers = dice.some(coordinator.brokers.ids, 2 + dice.below(MAX_BROKERS - 1));
      call('rebalance', admin.rebalance({ brokers, ...timeout() }));
    }),
    election: onMain(({ admin }) => call('elect', admin.electLeaders(timeout()))),
    'unclean election': onMain(({ coordinator, admin }) => {
      const topics = DISPOSABLE_TOPICS.filter((name) => coordinator.topics.has(name));
      if (topics.length > 0)
        call('elect uncleanly', admin.electLeaders({ topics, type: 'unclean', ...timeout() }));
    }),
    'topic change': onMain(({ coordinator: { topics, brokers }, admin }) => {
      const name = dice.pick(DISPOSABLE_TOPICS);
      const partitions = (topics.get(name)?.partitions.length ?? 0) + 1 + dice.below(3);
      const assignments = dice.percent(30) ? [dice.some(brokers.ids, 2 + dice.below(2))] : undefined;
      const replicationFactor = assignments ? undefined : dice.pick([undefined, 1, 2]);
      if (!topics.has(name))
        call('create', admin.createTopic(name, { partitions, replicationFactor, assignments, ...timeout() }));
      else if (dice.percent(60)) call('delete', admin.deleteTopic(name, timeout()));
      else call('grow', admin.createPartitions(name, partitions, timeout()));
    }),
    'topic configuration': onMain(({ coordinator, admin }) => {
      const set = dice.percent(50)
        ? { 'replica.lag.time.max.ms': 500 + dice.below(3_000) }
        : { 'min.insync.replicas': dice.pick([1, 2]) };
      for (const name of dice.some(coordinator.topicNames, 1))
        call(`configure ${JSON.stringify(set)}`, admin.alterTopicConfig(name, { set, ...timeout() }));
    }),
    // Only Kafka's protocol has this call.
    'cluster configuration': onMain(({ coordinator }, id) => {
      const [broker, set] = dice.pick<[number | undefined, Record<string, string>]>([
        [undefined, { 'min.insync.replicas': dice.pick(['1', '2']) }],
        [undefined, { 'message.max.bytes': `${2_000_000 + dice.below(1_000)}` }],
        [id, { 'follower.replication.throttled.rate': '200000' }],
      ]);
      const remove = dice.percent(50) ? 'others' : [];
      const request = { type: 'alter-broker-config', broker, set, remove, validateOnly: false } as const;
      call(
        `configure ${JSON.stringify(set)}`,
        new AdminRequests(coordinator).handle({ ...request, ...timeout() }),
      );
    }),
    'access change': onMain(({ coordinator, admin }, id) => {
      const principal = `User:user-${id}`;
      const user = userChange(`user-${id}`);
      const change = dice.pick<() => Promise<unknown>>([
        () => admin.createAcls([aclFor(principal)], timeout()),
        () => admin.deleteAcls({ principal }, timeout()),
        () => new AdminRequests(coordinator).handle({ ...user, ...timeout() }),
        () => admin.deleteUser(user.name),
      ]);
      call('change access', change());
    }),
    membership: onMain((api, broker) => {
      const rack = dice.pick([undefined, undefined, 'a', 'b']);
      const { brokers, image } = api.coordinator;
      const [empty] = dice.some(
        brokers.ids.filter((id) => image.partitionsOn(id).length === 0),
        1,
      );
      if (empty !== undefined && dice.percent(40)) call(`remove ${empty}`, api.removeBroker(empty));
      else if (brokers.ids.length <= dice.below(MAX_BROKERS)) call('add', api.addBroker({ rack }));
      else if (dice.percent(10)) call(`remove ${broker}`, api.removeBroker(broker));
      else {
        injector.hasDrained = true;
        call(`drain ${broker}`, api.removeBroker(broker, { reassign: true, timeoutMs: 5_000 }));
      }
    }),
  } satisfies Record<string, Fault>;
}
