import { useEffect, useState } from 'preact/hooks';
import { type CallError, CHANGE_HEADER, type Overview, type QueueCalls } from '../calls.ts';
import type { ClusterCalls } from '../cluster-calls.ts';

export type Calls = QueueCalls & ClusterCalls & { overview: [object, Overview] };

const POLL_MS = 2_000;
/** After this long without user input, the page polls less often. */
const UNTOUCHED_AFTER_MS = 60_000;
const UNTOUCHED_POLL_MS = 15_000;
const HIDDEN_POLL_MS = 30_000;
const READ_TIMEOUT_MS = 15_000;

/**
 * The errors that the page creates when it cannot reach the console. They affect every call, so they are shown once in
 * the page's banner, and not in each view.
 */
export const CONNECTION_ERRORS: Readonly<Record<string, string>> = {
  OFFLINE: 'The server is not responding. This page keeps trying.',
  LOGGED_OUT: 'Your login has expired, or you have no access. Reload the page to log in again.',
};

/** The poll functions of all mounted useCall() hooks. They are all called after the user changes something. */
const polls = new Set<() => void>();
const refresh = (): void => {
  for (const poll of polls) poll();
};
document.addEventListener('visibilitychange', () => document.hidden || refresh());

let touchedMs = performance.now();
const isUntouched = (): boolean => performance.now() - touchedMs > UNTOUCHED_AFTER_MS;
for (const event of ['pointermove', 'pointerdown', 'keydown', 'hashchange'])
  addEventListener(event, () => {
    if (isUntouched()) refresh();
    touchedMs = performance.now();
  });

async function request(query: Record<string, string>, init: RequestInit): Promise<unknown> {
  const fail = (code: string): never => {
    throw { code, message: CONNECTION_ERRORS[code] } satisfies CallError;
  };
  const url = `${location.origin}${location.pathname}?${new URLSearchParams(query)}`;
  const response = await fetch(url, { ...init, redirect: 'manual' }).catch(() => fail('OFFLINE'));
  const body = await response.json().catch(() => undefined);
  if (response.ok && body !== undefined) return body;
  if (response.status !== 401 && typeof body?.code === 'string' && typeof body.message === 'string')
    throw body;
  // This is not a JSON response of the console. A redirect, 401, 403 or an HTML page is taken to come from the
  // application's login. A 404 or 5xx is taken to come from a proxy that cannot reach the server.
  return fail(response.status < 404 ? 'LOGGED_OUT' : 'OFFLINE');
}

/** Makes a call that only reads. Rejects with a CallError if the call fails. */
export function read<Name extends keyof Calls>(call: Name, given: Calls[Name][0]): Promise<Calls[Name][1]> {
  return request(
    { call, with: JSON.stringify(given) },
    { signal: AbortSignal.timeout(READ_TIMEOUT_MS) },
  ) as never;
}

/**
 * Makes a call that changes something, and then refreshes all views. Rejects with a CallError if the call fails. The
 * body is sent as text/plain, so that the application's JSON middleware does not apply its size limit.
 */
export function change<Name extends keyof Calls>(call: Name, given: Calls[Name][0]): Promise<Calls[Name][1]> {
  return request(
    { call },
    { method: 'POST', headers: { [CHANGE_HEADER]: '1' }, body: JSON.stringify(given) },
  ).finally(refresh) as never;
}

export interface Loaded<T> {
  /** The last successful result. It is kept when a later call fails. */
  readonly data?: T;
  readonly loadedAt?: number;
  readonly error?: CallError;
}

/**
 * Polls a call while its component is mounted. With an interval of Infinity, a successful call is repeated only when
 * all views are refreshed, such as after a change.
 */
export function useCall<Name extends keyof Calls>(
  call: Name,
  given: Calls[Name][0],
  intervalMs = POLL_MS,
): Loaded<Calls[Name][1]> {
  const key = call + JSON.stringify(given);
  const [state, setState] = useState<Loaded<Calls[Name][1]> & { key?: string }>({});
  useEffect(() => {
    let timer: number | undefined;
    let latest = 0;
    const poll = async (): Promise<void> => {
      const number = ++latest;
      clearTimeout(timer);
      const update = await read(call, given).then(
        (data) => ({ data, loadedAt: Date.now(), error: undefined }),
        (error: CallError) => ({ error }),
      );
      if (number !== latest) return;
      setState((before) => ({ ...(before.key === key && before), ...update, key }));
      const delayMs = update.error ? POLL_MS : intervalMs;
      const minMs = document.hidden ? HIDDEN_POLL_MS : isUntouched() ? UNTOUCHED_POLL_MS : 0;
      if (Number.isFinite(delayMs)) timer = setTimeout(poll, Math.max(delayMs, minMs));
    };
    polls.add(poll);
    void poll();
    return () => {
      latest++;
      clearTimeout(timer);
      polls.delete(poll);
    };
  }, [key, intervalMs]);
  return state.key === key ? state : {};
}
