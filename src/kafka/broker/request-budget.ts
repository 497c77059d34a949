import type { Clock } from '../../engine/platform/ports.ts';
import { MAX_PLAIN_REQUEST_BYTES } from '../limits.ts';

export const STALL_CHECK_INTERVAL_MS = 3_000;
/** The fraction of a request that must arrive between two stall checks. A slower client would time out anyway. */
const MIN_PROGRESS = 0.1;
/**
 * When a check finds a stalled connection, it also closes the connections that have waited for memory for this many
 * checks. Otherwise a thousand stalled connections would get the memory in turn, and each would hold it for seconds.
 */
export const MAX_WAITING_CHECKS = 4;

/** What the budget needs from a connection. */
export interface BudgetClient {
  readonly principal: string;
  readonly clientHost: string;
  /**
   * A counter for detecting stalls. Each byte of a request counts once when it arrives, and again when it is served.
   */
  readonly progressBytes: number;
  /** Whether the connection has a complete request that only the broker delays. It then does not count as stalled. */
  readonly isWaitingForBroker: boolean;
  /** Called when a queued reservation is granted, which can happen before reserve() returns. */
  onGranted(): void;
  /** Called when the budget gives up on a request that makes no progress. It must close the connection. */
  onStalled(): void;
}

export interface Reservation {
  readonly client: BudgetClient;
  readonly bytes: number;
  readonly share: Share;
  isGranted: boolean;
  /** How many stall checks have run while this reservation waited for memory. */
  checks: number;
  /** The client's `progressBytes` at the last stall check. Undefined until the first check after the grant. */
  progressBytes: number | undefined;
}

/**
 * Groups the reservations of one user at one address, so that memory is divided fairly. The user's requests above
 * MAX_PLAIN_REQUEST_BYTES form a second share, because a few of them would leave no memory for the ordinary requests.
 */
interface Share {
  readonly key: string;
  grantedBytes: number;
  /** The reservations that are not granted yet, in order of arrival. */
  readonly waiting: Set<Reservation>;
}

/**
 * Limits the memory that a broker's large requests take, from the arrival of their length prefix until they are served.
 * A request reserves its whole size in one step, so it never waits for memory halfway, and cannot deadlock.
 *
 * A client's reservations form a `Share`. A share may grow only up to the amount of memory that is still free, so one
 * client cannot block the others. While requests wait, connections that hold memory but make no progress are closed.
 */
export class RequestBudget {
  readonly #capacityBytes: number;
  readonly #clock: Pick<Clock, 'nowMs' | 'schedule'>;
  #grantedBytes = 0;
  readonly #reservations = new Set<Reservation>();
  readonly #shares = new Map<string, Share>();
  /** The shares that have waiting reservations. They are served round-robin. */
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

  /**
   * Returns a reservation, which is granted immediately or later. The caller must release it, even if
   * it is never granted.
   */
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

  /**
   * Whether a reservation can be granted now. If no memory is in use, any request fits, however small the budget is.
   */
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
        // Move the share to the end of the set. If it has more waiting reservations, this loop visits it again.
        this.#waiting.delete(share);
        if (share.waiting.size > 0) this.#waiting.add(share);
        this.#grant(next);
        next.client.onGranted();
      } else if (share.grantedBytes === 0) {
        // This share holds no memory yet, so the shares behind it have to wait. Their smaller requests could starve it.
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
      // Skip the check if the timer is late. This thread was then blocked, and has not yet read what the clients sent.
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
