import { SYNC_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { ProducerIdentity } from '../../../src/transactions/core/transaction.ts';
import type { Dice } from '../dice.ts';
import type { Contents } from './contents.ts';
import { type ProducerKind, ProducerRequests, TARGETS } from './producer.ts';
import { Fenced, type Partition, type Session } from './session.ts';

const TRANSACTION_TIMEOUT_MS = 2_000;
const WRITE_PAUSE_MS = 20;
/** After this time, followers have synced a write too. */
const FOLLOWER_SYNC_MS = SYNC_INTERVAL_MS + 100;

export interface Transaction {
  /** The key of its records, and the group of its offset. */
  readonly key: string;
  readonly targets: readonly Partition[];
  readonly isCommit: boolean;
}

/** What a producer remembers. `open.targets` are the partitions that it still has to write to. */
interface ProducerState {
  readonly identity: ProducerIdentity;
  readonly open?: Transaction;
}

/** The transactional producers, and which of their transactions a reader may see. */
export class Transactions {
  /** Called when a producer over TCP has written a record that it will abort, and when it has aborted. */
  onRiskyStep: (() => void) | undefined;
  #producers = new Map<ProducerKind, ProducerState>();
  /** The keys of the transactions that may be visible, in whole or in part. */
  #allowed = new Set<string>();
  /** Maps the key of each transaction to the time at which its producer has ended it, or to infinity. */
  readonly #endsMs = new Map<string, number>();
  readonly #failovers: { readonly atMs: number; readonly keys: readonly string[] }[] = [];

  /** Returns what is left after a power failure at this moment. Most producers over TCP survive it. */
  afterPowerFailure(nowMs: number, dice: Dice): Transactions {
    const after = new Transactions();
    after.#producers = new Map([...this.#producers].filter(([kind]) => kind.isOverTcp && dice.percent(80)));
    // A documented limit: only leaders sync at once, so a new leader can lose what the old leader has synced.
    const exposed = this.#failovers.flatMap(({ atMs, keys }) =>
      atMs > nowMs - FOLLOWER_SYNC_MS ? keys : [],
    );
    after.#allowed = new Set([...this.#allowed, ...exposed]);
    return after;
  }

  /** Call this when the coordinator, or the leader of a target, has failed. */
  onFailover(atMs: number): void {
    const recent = [...this.#endsMs].filter(([, endMs]) => endMs > atMs - FOLLOWER_SYNC_MS);
    this.#failovers.push({ atMs, keys: recent.map(([key]) => key) });
  }

  /** The producers that have an identity. */
  get running(): readonly ProducerKind[] {
    return [...this.#producers.keys()];
  }

  /** The producer's next transaction will begin with InitProducerId. */
  restart(kind: ProducerKind): void {
    this.#producers.delete(kind);
  }

  async run(session: Session, kind: ProducerKind, open: Transaction): Promise<void> {
    const identity =
      this.#producers.get(kind)?.identity ??
      (await new ProducerRequests(session, kind).init(TRANSACTION_TIMEOUT_MS));
    this.#producers.set(kind, { identity, open });
    await this.finish(session, kind);
  }

  /** Takes the producer's open transaction, if any, to its end. A producer that is fenced restarts. */
  async finish(session: Session, kind: ProducerKind): Promise<void> {
    const state = this.#producers.get(kind);
    if (state?.open === undefined) return;
    const { identity, open } = state;
    const requests = new ProducerRequests(session, kind);
    const onStep = kind.isOverTcp && !open.isCommit ? this.onRiskyStep : undefined;
    this.#endsMs.set(open.key, Number.POSITIVE_INFINITY);
    try {
      for (const [index, target] of open.targets.entries()) {
        await requests.write(identity, target, open.key);
        this.#producers.set(kind, { identity, open: { ...open, targets: open.targets.slice(index + 1) } });
        onStep?.();
        await session.pause(WRITE_PAUSE_MS);
      }
      if (open.isCommit) this.#allowed.add(open.key);
      this.#producers.set(kind, { identity: await requests.end(identity, open.isCommit) });
      onStep?.();
    } catch (error) {
      if (error instanceof Fenced) this.restart(kind);
      throw error;
    } finally {
      this.#endsMs.set(open.key, session.world.nowMs);
    }
  }

  /** Describes the committed records and offsets whose commit was never requested. */
  wronglyCommitted(contents: Contents): string[] {
    return TARGETS.flatMap((target) =>
      [...contents.of(...target).committed]
        .filter((key) => !this.#allowed.has(key))
        .map((key) => `'${key}' in ${target.join('-')}`),
    );
  }
}
