// What holds in a swarm at all times. These checks find a bug at once, before a later request, timer or fault hides it.
import type { Broker } from '../../../src/engine/broker/broker.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { partitionDirectory } from '../../../src/engine/log/files/file-names.ts';
import type { Host } from '../cluster/host.ts';
import type { SimThread } from '../cluster/sim-thread.ts';

/** While all brokers sleep, none has a record to copy or to commit. */
export function checkWakeUps(host: Host): void {
  // A thread can die between publishing and waking. The main thread then wakes the others when it hears of that.
  const threads = [...host.threads.values()].filter(({ hasExited }) => !hasExited);
  if (!threads.every(({ isAsleep }) => isAsleep)) return;
  for (const { id, broker, strand } of threads) {
    if (broker?.hasWork() !== true) continue;
    // Some work needs no wake-up, such as a counter that has changed without any progress.
    const before = offsetsOf(broker);
    strand.run(() => broker.runOnce());
    if (offsetsOf(broker) !== before && !isUnknownToLeader(host, id, broker))
      host.violate(
        'A broker that has work is woken',
        `broker ${id} was at ${before}, not ${offsetsOf(broker)}`,
      );
    return;
  }
  // The last LEO of a broker that has failed may be unreported, until that broker leaves the ISR.
  if (threads.length < host.threads.size || threads.some(({ broker }) => broker?.logs.diskError)) return;
  for (const { id, broker } of threads)
    for (const replica of broker?.heldReplicas ?? [])
      if (replica.isLeader && broker !== undefined && replica.committable(broker.peers.leoOf) > replica.hwm)
        host.violate(
          'A leader commits what it can before it sleeps',
          `broker ${id}, partition ${replica.id}`,
        );
}

/** A broker can hear that it gets a replica back before the leader does. The announcement that follows wakes it. */
function isUnknownToLeader({ threads }: Host, id: number, { heldReplicas }: Broker): boolean {
  return Array.from(heldReplicas).some(
    ({ info }) =>
      info.replicas.includes(id) &&
      threads.get(info.leader)?.broker?.replicas[info.id]?.info.replicas.includes(id) === false,
  );
}

function offsetsOf({ heldReplicas }: Broker): string {
  return Array.from(heldReplicas, ({ log, hwm, isLeader }) => `${log.leo}/${isLeader ? hwm : '-'}`).join(' ');
}

/** Call this only while the voters' disks and links work. */
export function checkQuorumAvailable(host: Host, coordinator: Coordinator): void {
  if (coordinator.hasQuorum) return;
  const { brokers, quorum, absentVoters } = coordinator;
  // A sync that has failed during the faults may stop a voter only at its next write.
  const down = brokers.all.filter(
    ({ handle }) => !(handle.isRunning || handle.state === 'fenced') || absentVoters.includes(handle.id),
  );
  if (down.length > 1) return;
  host.violate(
    'The metadata has a quorum while at most one broker is down',
    `the voters are ${quorum.voters.join(' ')}, and broker ${down[0]?.handle.id} is down`,
  );
}

/** Checks that every member of a partition's ISR has created its log by the time that the partition counts as created. */
export function watchCreations(host: Host, coordinator: Coordinator): void {
  const { main } = host;
  /** Maps each partition that is being created to the brokers that have its log. */
  const creators = new Map<number, Set<number>>();
  let { image } = coordinator;
  const stop = host.onPoll(() => {
    if (main?.isDead) return stop();
    if (image !== coordinator.image)
      for (const { id, isNew } of coordinator.image.partitions())
        if (isNew && image.partition(id) === undefined) creators.set(id, new Set());
    image = coordinator.image;
    for (const [id, brokers] of creators) {
      for (const thread of host.threads.values()) if (thread.broker?.replicas[id]) brokers.add(thread.id);
      const partition = image.partition(id);
      if (partition?.isNew) continue;
      creators.delete(id);
      const lacking = partition?.isr.find((member) => !brokers.has(member));
      if (lacking !== undefined)
        host.violate('Every member of an ISR has a log', `broker ${lacking} in partition ${id}`);
    }
  });
}

/**
 * Checks that opening a log removes the temporary files that a crash has left in its directory. A later write would
 * reuse such a file, and a power failure could then bring its old content back.
 */
export function watchTemporaryFiles(host: Host): void {
  const leftovers = new WeakMap<SimThread, string[]>();
  const filesOf = (broker: number): string[] => host.storage.disks.get(broker)?.files() ?? [];
  host.onPoll(() => {
    for (const thread of host.threads.values()) {
      const paths = leftovers.get(thread) ?? filesOf(thread.id).filter((path) => /\/.*\.tmp$/.test(path));
      leftovers.set(thread, paths);
      if (paths.length === 0 || thread.isDead) continue;
      for (const { info, state } of thread.broker?.heldReplicas ?? []) {
        const directory = partitionDirectory(info, (info as { topicId?: string }).topicId ?? '');
        const path = paths.find((each) => each.startsWith(`${directory}/`));
        if (path === undefined) continue;
        paths.splice(paths.indexOf(path), 1);
        if (state === 'online' && filesOf(thread.id).includes(path))
          host.violate('An open log has no temporary file of an earlier run', `broker ${thread.id}: ${path}`);
      }
    }
  });
}
