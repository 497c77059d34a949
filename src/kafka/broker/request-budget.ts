import type { Clock } from '../../engine/platform/ports.ts';
import { MAX_PLAIN_REQUEST_BYTES } from '../limits.ts';

export const STALL_CHECK_INTERVAL_MS = 3_000;
/**
 * The fraction of a request that must arrive between two checks. At a lower rate, its client would time out
 * anyway.
 */
const MIN_PROGRESS = 0.1;
/**
 * If connections are stalling, requests that have waited for this many checks are given up too. Otherwise each
 * of a thousand stalled connections would get the memory in turn.
 */
export const MAX_WAITING_CHECKS = 4;

/** A connection, as the budget sees it. */
export interface BudgetClient {
  readonly principal: string;
  readonly clientHost: string;
  /** Grows with each byte that is received, and again when it is served. */
  readonly progressBytes: number;
  /** Whether it has a complete request that only the broker holds up. */
  readonly isWaitingForBroker: boolean;
  /** A reservation that had to wait is granted. */
  onGranted(): void;
  /** Must close the connection. */
  onStalled(): void;
}

export interface Reservation {
  readonly client: BudgetClient;
  readonly bytes: number;
  readonly share: Share;
  isGranted: boolean;
  /** How many checks it has waited for. */
  checks: number;
  /** The client's progress at the last check, if it was granted by then. */
  progressBytes: number | undefined;
}

/**
 * The reservations of one user at one address. Requests above the size that clients send by default have a share
 * of their own, because a few of them would fill it.
 */
interface Share {
  readonly key: string;
  grantedBytes: number;
  /** In order of arrival. */
  readonly waiting: Set<Reservation>;
}

/**
 * Bounds the memory of a broker's large requests, from the arrival of their length until they are served. A request
 * reserves all of its bytes at once, so it never waits for memory halfway, and no deadlock is possible.
 *
 * A share grows only while it is smaller than the free memory, so one client cannot block the others. While
 * requests wait, connections that hold memory without using it are closed.
 */
export class RequestBudget {
  readonly #capacityBytes: number;
  readonly #clock: Pick<Clock, 'nowMs' | 'schedule'>;
  #grantedBytes = 0;
  readonly #reservations = new Set<Reservation>();
  readonly #shares = new Map<string, Share>();
  /** The shares with waiting reservations. They take turns. */
  readonly #waiting = new Set<Share>();
  #isCheckScheduled = false;

  constructor(capacityBytes: number, clock: Pick<Clock, 'nowMs' | 'schedule'>) {
    this.#capacityBytes = capacityBytes;
    this.#clock = clock;
  }

  /** The granted fraction of the capacity, or 1 while requests wait. */
  get utilization(): number {
    return this.#waiting.size > 0 ? 1 : Math.min(1, this.#grantedBytes / this.#capacityBytes);
  }

  /** Grants the reservation at once or later. Either way, it must be released. */
  reserve(client: BudgetClient, bytes: number): Reservation {
    const key = `${client.principal} ${client.clientHost} ${bytes > MAX_PLAIN_REQUEST_BYTES}`;
    const share = this.#shares.get(key) ?? { key, grantedBytes: 0, waiting: new Set() };
    const reservation = { client, bytes, share, isGranted: false, checks: 0, progressBytes: undefined };
    this.#shares.set(key, share);
    this.#reservations.add(reservation);
    if (this.#waiting.size === 0 && this.#fits(reservation)) this.#grant(reservation);
    else {
      share.waiting.add(reservation);
      this.#waiting.add(share);
      this.#grantWaiting();
      this.#scheduleCheck();
    }
    return reservation;
  }

  release(reservation: Reservation): void {
    if (!this.#reservations.delete(reservation)) return;
    const { share, bytes } = reservation;
    if (reservation.isGranted) {
      share.grantedBytes -= bytes;
      this.#grantedBytes -= bytes;
    } else share.waiting.delete(reservation);
    if (share.waiting.size === 0) {
      this.#waiting.delete(share);
      if (share.grantedBytes === 0) this.#shares.delete(share.key);
    }
    this.#grantWaiting();
  }

  /** A request that is alone always fits, however small the budget is. */
  #fits({ share, bytes }: Reservation): boolean {
    return this.#grantedBytes === 0 || share.grantedBytes + bytes <= this.#capacityBytes - this.#grantedBytes;
  }

  #grant(reservation: Reservation): void {
    reservation.isGranted = true;
    reservation.share.grantedBytes += reservation.bytes;
    this.#grantedBytes += reservation.bytes;
  }

  #grantWaiting(): void {
    for (const share of this.#waiting) {
      const [next] = share.waiting;
      if (this.#fits(next)) {
        share.waiting.delete(next);
        // The share moves to the end, where this loop visits it again.
        this.#waiting.delete(share);
        if (share.waiting.size > 0) this.#waiting.add(share);
        this.#grant(next);
        next.client.onGranted();
      } else if (share.grantedBytes === 0) {
        // Nothing overtakes a client that has no memory, or smaller requests could starve it.
        return;
      }
    }
  }

  #scheduleCheck(): void {
    if (this.#isCheckScheduled || this.#waiting.size === 0) return;
    this.#isCheckScheduled = true;
    const dueMs = this.#clock.nowMs() + STALL_CHECK_INTERVAL_MS;
    this.#clock.schedule(STALL_CHECK_INTERVAL_MS, () => {
      this.#isCheckScheduled = false;
      // A late timer means that this thread was blocked, and has not read what the clients sent.
      const isLate = this.#clock.nowMs() - dueMs > STALL_CHECK_INTERVAL_MS / 3;
      if (this.#waiting.size > 0 && !isLate) this.#checkStalls();
      this.#scheduleCheck();
    });
  }

  #checkStalls(): void {
    const stalled: Reservation[] = [];
    const overdue: Reservation[] = [];
    for (const reservation of this.#reservations) {
      const { client, bytes, isGranted, progressBytes = Number.NEGATIVE_INFINITY } = reservation;
      if (isGranted) {
        const isSlow = client.progressBytes - progressBytes < MIN_PROGRESS * bytes;
        if (isSlow && !client.isWaitingForBroker) stalled.push(reservation);
        reservation.progressBytes = client.progressBytes;
      } else if (++reservation.checks >= MAX_WAITING_CHECKS) overdue.push(reservation);
    }
    if (stalled.length === 0) return;
    for (const { client } of [...overdue, ...stalled]) client.onStalled();
  }
}
