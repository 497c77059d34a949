import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import type { Host } from './host.ts';

/** Checks that a leader waits for every member of the committed ISR, whether or not there are records to commit. */
export function watchIsrs(host: Host, coordinator: Coordinator): void {
  const { main } = host;
  let [image, partitions] = [coordinator.image, coordinator.image.partitions()];
  const stop = host.onPoll(() => {
    if (main?.isDead) return stop();
    if (image !== coordinator.image)
      [image, partitions] = [coordinator.image, coordinator.image.partitions()];
    for (const { id, leader, epoch, isr } of partitions) {
      const thread = host.threads.get(leader);
      const replica = thread?.isDead === false ? thread.broker?.replicas[id] : undefined;
      if (replica?.isLeader !== true || replica.info.epoch !== epoch) continue;
      const ignored = isr.find((member) => member !== leader && !replica.isAwaited(member));
      if (ignored !== undefined)
        host.violate('A leader waits for all members of the ISR', `broker ${ignored} in partition ${id}`);
    }
  });
}
