// Handles the requests of `tidemark brokers`. The checks here are stricter than those in the methods of Cluster. The
// command runs in another process, so it could not undo a change that made the cluster unreachable.
import {
  type AddBrokerOptions,
  checkBroker,
  type RemoveBrokerOptions,
} from '../engine/client/argument-checks.ts';
import { requireOneOf, TidemarkError } from '../engine/common/errors.ts';
import type { ClusterStatus } from '../engine/common/status-types.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import {
  BROKER_ACTIONS,
  type BrokerChangeRequest,
  type BrokerChangeResult,
  type BrokerDescription,
} from '../engine/shared/admin-requests.ts';

/** The methods of Cluster that this file needs. Importing Cluster itself would create an import cycle. */
interface ManagedCluster {
  addBroker(options: AddBrokerOptions): Promise<number>;
  removeBroker(id: number, options: RemoveBrokerOptions): Promise<unknown>;
  startBroker(id: number): Promise<void>;
}

export function describeBrokers({ brokers, topics, quorum }: ClusterStatus): BrokerDescription[] {
  const partitions = topics.flatMap((topic) => topic.partitions);
  const described = brokers.map(({ id, state, endpoint: address, rack }) => {
    const held = partitions.filter(({ replicas }) => replicas.includes(id));
    const behind = held.filter(({ leader, isr }) => leader !== -1 && !isr.includes(id));
    return {
      id,
      state: state === 'closed' ? 'stopped' : state,
      address,
      rack,
      isVoter: quorum.voters.includes(id),
      leaders: held.filter(({ leader }) => leader === id).length,
      replicas: held.length,
      outOfSync: behind.length,
      lag: behind.reduce(
        (sum, { logStart, hwm, leo }) => sum + Math.max(0, hwm - Math.max(logStart, leo[id])),
        0,
      ),
    };
  });
  return described.sort((one, other) => one.id - other.id);
}

export async function alterBroker(
  cluster: ManagedCluster,
  coordinator: Coordinator,
  request: BrokerChangeRequest,
): Promise<BrokerChangeResult> {
  const { brokers, lifecycle, reassignments, image } = coordinator;
  const { rack, advertise, throttle, force, timeoutMs } = request;
  const action = requireOneOf('the action', request.action, BROKER_ACTIONS);
  if (action === 'add')
    return { id: await cluster.addBroker({ id: request.id, rack, advertise }), isDone: true };
  const id = checkBroker(request.id);
  if (!brokers.ids.includes(id))
    throw new TidemarkError('INVALID_ARGUMENT', `There is no broker ${id}. \`tidemark brokers\` lists them.`);
  // A broker counts as down as soon as its stop is requested. Otherwise concurrent requests could each see another
  // broker still running, and together stop all brokers.
  const up = brokers.ids.filter((each) => brokers.running(each) !== undefined && lifecycle.isWanted(each));
  const others = up.filter((each) => each !== id);
  if (action !== 'start' && others.length === 0)
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `Broker ${id} is the last one that runs. First run \`tidemark brokers add\` or \`tidemark brokers start\`. To stop the whole cluster, stop its process.`,
    );
  if (action === 'start') await cluster.startBroker(id);
  else if (action === 'kill') await lifecycle.kill(id);
  else if (action === 'stop') {
    if (!force && up.includes(id)) {
      requireOtherInSync(coordinator, id, others);
      requireMajority(coordinator, id, others, ' --force stops it anyway.');
    }
    await lifecycle.stop(id);
  } else {
    reassignments.endDrainLease(id);
    if (up.includes(id)) requireMajority(coordinator, id, others);
    if (image.partitionsOn(id).length > 0) {
      requireDrainable(
        coordinator,
        id,
        others.filter((each) => !reassignments.isDraining(each)),
      );
      await reassignments.continueDrain(id, throttle, timeoutMs);
      return { id, isDone: false };
    }
    // The broker has no replicas now. `reassign` is still needed, because a topic that is being created may add one.
    await cluster.removeBroker(id, { reassign: true, timeoutMs });
  }
  return { id, isDone: true };
}

function requireOtherInSync({ image }: Coordinator, id: number, others: readonly number[]): void {
  const alone = image
    .partitionsOn(id)
    .find(({ isr }) => isr.includes(id) && !isr.some((each) => others.includes(each)));
  if (alone === undefined) return;
  throw new TidemarkError(
    'NOT_ENOUGH_REPLICAS',
    `Broker ${id} has the last in-sync replica of ${alone.topic}-${alone.partition}, which would be unavailable. Start the other replicas with \`tidemark brokers start\`, or add some with \`tidemark reassign ${alone.topic} --replicas 2\`. --force stops it anyway.`,
  );
}

function requireMajority(
  { quorum: { voters } }: Coordinator,
  id: number,
  others: readonly number[],
  hint = '',
): void {
  const down = voters.filter((each) => each !== id && !others.includes(each));
  // If no other voter is down, the broker may always stop. With three or five voters, a majority remains. A single
  // voter keeps running even when its broker stops.
  if (!voters.includes(id) || down.length === 0 || down.length + 1 < voters.length / 2) return;
  throw new TidemarkError(
    'NOT_ENOUGH_REPLICAS',
    `Without broker ${id}, the metadata quorum would have no majority, and no leader could be elected. First run \`tidemark brokers start ${down[0]}\`.${hint}`,
  );
}

function requireDrainable({ image }: Coordinator, id: number, others: readonly number[]): void {
  for (const { topic, partition, leader, replicas, isr, eligible, removing } of image.partitionsOn(id)) {
    if (removing.includes(id)) continue;
    if (leader === -1)
      throw new TidemarkError(
        'ELIGIBLE_LEADERS_NOT_AVAILABLE',
        `Broker ${id} cannot be drained: ${topic}-${partition} has no leader to copy from, because its last in-sync replica is down. First run \`tidemark brokers start ${isr[0] ?? eligible[0] ?? id}\`.`,
      );
    if (others.some((other) => !replicas.includes(other) || removing.includes(other))) continue;
    const fewer = others.length === 0 ? '' : `, or \`tidemark reassign --all --replicas ${others.length}\``;
    throw new TidemarkError(
      'INVALID_REPLICATION_FACTOR',
      `Broker ${id} cannot be drained: every other running broker already has a replica of ${topic}-${partition}, or is being removed too. First run \`tidemark brokers add\`${fewer}.`,
    );
  }
}
