import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';

/**
 * Syncs the committed records of a leader's log, so that they survive a power failure. Calls `done` with false if the
 * sync failed, or if the broker lost the leadership meanwhile.
 *
 * Calls `done` immediately if no sync is needed, as with the durabilities `memory` and `fsync`.
 */
export function syncCommitted(
  broker: Pick<BrokerServices, 'syncUrgently' | 'wake'>,
  replica: Replica,
  done: (isSynced: boolean) => void,
): void {
  const { log, hwm, info } = replica;
  const isSynced = (): boolean => log.synced.end >= hwm;
  if (isSynced()) {
    done(true);
    return;
  }
  void broker.syncUrgently(replica).then(() => {
    done(replica.leadsIn(info.epoch) && isSynced());
    // Wake the broker loop, so that it processes the appends and responses that `done` has queued.
    broker.wake();
  });
}
