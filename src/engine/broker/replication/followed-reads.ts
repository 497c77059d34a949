import type { Replica } from '../../core/replication/replica.ts';
import type { ProgressRow } from '../../shared/progress.ts';

/**
 * Reads that wait at followers for their leaders to commit. A leader does not normally tell its followers
 * that an HWM has risen. So a follower with waiting reads raises a flag beside its progress, and a leader
 * whose HWM has risen rings the followers with a flag. The follower raises the flag before it checks the HWM
 * a last time, and the leader stores the HWM before it checks the flag. So at least one of them sees the
 * other's change, and no wake-up is lost.
 */
export class FollowedReads {
  readonly #refreshHwm: (replica: Replica) => void;
  /** This broker's own progress as a follower. */
  readonly #progress: ProgressRow;
  readonly #replicas = new Set<Replica>();
  /** Leaders for which this broker has raised the flag. */
  readonly #flagged = new Set<number>();

  constructor(progress: ProgressRow, refreshHwm: (replica: Replica) => void) {
    this.#refreshHwm = refreshHwm;
    this.#progress = progress;
  }

  /** A read has begun to wait at this replica. */
  add(replica: Replica): void {
    this.#replicas.add(replica);
    this.#flag();
  }

  get isEmpty(): boolean {
    return this.#replicas.size === 0;
  }

  /** Whether the leaders have committed what one of the reads waits for. */
  canAnswer(): boolean {
    for (const replica of this.#replicas) {
      this.#refreshHwm(replica);
      for (const { offset } of replica.reads) if (offset < replica.hwm) return true;
    }
    return false;
  }

  /** Answers the reads whose records are committed by now. */
  answer(): void {
    for (const replica of this.#replicas) {
      this.#refreshHwm(replica);
      for (const read of replica.reads) if (read.offset < replica.hwm) read.answer('NONE');
      // A replica that has become the leader answers its reads itself.
      if (replica.isLeader || replica.reads.size === 0) this.#replicas.delete(replica);
    }
    this.#flag();
  }

  #flag(): void {
    const leaders = new Set<number>();
    for (const { info } of this.#replicas) if (info.leader !== -1) leaders.add(info.leader);
    for (const leader of this.#flagged) if (!leaders.has(leader)) this.#progress.storeReaders(leader, 0);
    for (const leader of leaders) if (!this.#flagged.has(leader)) this.#progress.storeReaders(leader, 1);
    this.#flagged.clear();
    for (const leader of leaders) this.#flagged.add(leader);
  }
}
