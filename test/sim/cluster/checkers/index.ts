import type { Observer, WorldView } from '../observer.ts';
import { Acknowledgements } from './acknowledgements.ts';
import { Admissions } from './admissions.ts';
import { CommittedByAll } from './committed-by-all.ts';
import { CommittedBytes } from './committed-bytes.ts';
import { Deletions } from './deletions.ts';
import { Elections } from './elections.ts';
import { EndState } from './end-state.ts';
import { EpochEntries } from './epoch-entries.ts';
import { ExactlyOnce } from './exactly-once.ts';
import { InSyncHasAll } from './in-sync-has-all.ts';
import { LeadershipTransfers } from './leadership-transfers.ts';
import { OneLeader } from './one-leader.ts';
import { PartitionEpochs } from './partition-epochs.ts';
import { Reads } from './reads.ts';
import { Rejections } from './rejections.ts';
import { RisingHwm } from './rising-hwm.ts';
import { Transactions } from './transactions.ts';

export function allCheckers(world: WorldView): Observer[] {
  return [
    new OneLeader(world),
    new RisingHwm(world),
    new CommittedByAll(world),
    new CommittedBytes(world),
    new EpochEntries(world),
    new PartitionEpochs(world),
    new Elections(world),
    new Admissions(world),
    new LeadershipTransfers(world),
    new InSyncHasAll(world),
    new Acknowledgements(world),
    new Reads(world),
    new Deletions(world),
    new ExactlyOnce(world),
    new Rejections(world),
    new Transactions(world),
    new EndState(world),
  ];
}
