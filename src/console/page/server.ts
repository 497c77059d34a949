import { useEffect, useState } from 'preact/hooks';
import { type CallError, CHANGE_HEADER, type Overview, type QueueCalls } from '../calls.ts';
import type { ClusterCalls } from '../cluster-calls.ts';

export type Calls = QueueCalls & ClusterCalls & { overview: [object, Overview] };

const POLL_MS = 2_000;
/** A page that is only kept open polls less often. */
const UNTOUCHED_AFTER_MS = 60_000;
const UNTOUCHED_POLL_MS = 15_000;
const HIDDEN_POLL_MS = 30_000;
const READ_TIMEOUT_MS = 15_000;

/** These codes come from the page itself. They concern all calls, so only the page's banner shows them. */
export const CONNECTION_ERRORS: Readonly<Record<string, string>> = {
  OFFLINE: 'The server is not responding. This page keeps trying.',
  LOGGED_OUT: 'Your login has expired, or you have no access. Reload the page to log in again.',
};

/** The poll function of each view that is shown. All are called after a change. */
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
  // The response is not the console's. The application's login sends a redirect, 401, 403 or its page; a proxy 404 or 5xx.
  return fail(response.status < 404 ? 'LOGGED_OUT' : 'OFFLINE');
}

/** Rejects with a CallError. */
export function read<Name extends keyof Calls>(call: Name, given: Calls[Name][0]): Promise<Calls[Name][1]> {
  return request(
    { call, with: JSON.stringify(given) },
    { signal: AbortSignal.timeout(READ_TIMEOUT_MS) },
  ) as never;
}

/** Rejects with a CallError. The body counts as text, which an application's JSON parser leaves alone. */
export function change<Name extends keyof Calls>(call: Name, given: Calls[Name][0]): Promise<Calls[Name][1]> {
  return request(
    { call },
    { method: 'POST', headers: { [CHANGE_HEADER]: '1' }, body: JSON.stringify(given) },
  ).finally(refresh) as never;
}

export interface Loaded<T> {
  /** The last result stays while there is an error. */
  readonly data?: T;
  readonly loadedAt?: number;
  readonly error?: CallError;
}

/** Polls a call while its component is shown. With an interval of Infinity, it loads only after changes. */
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
