// Describes the state of a cluster for traces and errors.

import type { Broker } from '../../../src/engine/broker/broker.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import type { MetadataPartition } from '../../../src/engine/core/metadata/image.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import type { BrokerView, WorldView } from './observer.ts';

/** The state of a replica in one line. */
export function describeReplica({ id, broker, incarnation }: BrokerView, replica: Replica): string {
  const { log, hwm, info, state, source, storedEnd } = replica;
  const role = replica.isLeader ? 'leads' : `follows ${info.leader} (${source})`;
  const ends = `begins at ${log.logStart}, LEO ${log.leo}, written ${log.written}, durable ${storedEnd}, published ${publishedBy(broker, replica)}`;
  return `broker ${id} (incarnation ${incarnation}) ${role}, partition ${replica.id}, epoch ${info.epoch}, ${state}: ${ends}, HWM ${hwm}, ISR ${info.isr.join(' ')}`;
}

function publishedBy({ table }: Broker, { id, info }: Replica): number {
  return table.loadLeoIn(info.epoch, id);
}

export function describePartition(partition: MetadataPartition): string {
  const { id, leader, epoch, isr, replicas, adding, removing } = partition;
  const changes = `${adding.map((broker) => ` +${broker}`).join('')}${removing.map((broker) => ` -${broker}`).join('')}`;
  return `partition ${id}: leader ${leader}, epoch ${epoch}, ISR ${isr.join(' ')} of ${replicas.join(' ')}${changes}`;
}

export function describeWorld(world: WorldView, coordinator: Coordinator | undefined): string {
  const states = coordinator?.brokers.all.map(({ handle }) => `${handle.id} ${handle.state}`) ?? [];
  const views = world.brokers();
  const partitions = world.partitions().map((partition) => {
    const ends = views.flatMap((view) => {
      const replica = view.broker.replicas[partition.id];
      return replica === undefined ? [] : [describeReplica(view, replica)];
    });
    return `${describePartition(partition)} (${ends.join('; ')})`;
  });
  return `brokers: ${states.join(', ')}; ${partitions.join('; ')}`;
}

/** Whether all replicas have all records, all are committed, and removed replicas are gone. */
export function isSettled(world: WorldView): boolean {
  const views = world.brokers();
  return world.partitions().every(({ id, replicas }) => {
    const ends = replicas.map((member) => {
      const replica = views.find((view) => view.id === member)?.broker.replicas[id];
      return replica === undefined || replica.log.written !== replica.log.leo ? -1 : replica.log.leo;
    });
    if (views.some(({ id: broker, broker: { replicas: held } }) => held[id] && !replicas.includes(broker)))
      return false;
    return ends[0] !== -1 && ends.every((end) => end === ends[0]) && world.canon.endOf(id) === ends[0];
  });
}
