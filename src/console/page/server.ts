import type { PageError } from '../page-data.ts';
import { byId, setText } from './dom.ts';

type Query = Readonly<Record<string, string | number | undefined>>;

const READ_LIMIT_MS = 10_000;
/** Changes may take long: a broker that starts catches up with the others first. */
const CHANGE_LIMIT_MS = 120_000;
const FAILURE_SHOWN_MS = 15_000;

export async function read<T>(path: string, query: Query): Promise<T> {
  return request('GET', path, query, READ_LIMIT_MS);
}

/** Asks the server for a change, and shows why if it fails. Resolves to whether it was made. */
export async function change(path: string, query: Query): Promise<boolean> {
  try {
    await request('POST', path, query, CHANGE_LIMIT_MS);
    say('');
    return true;
  } catch (error) {
    say((error as Error).message);
    return false;
  }
}

let silence: number | undefined;

function say(failure: string): void {
  clearTimeout(silence);
  setText(byId('failure'), failure);
  silence = setTimeout(setText, FAILURE_SHOWN_MS, byId('failure'), '');
}

async function request<T>(method: string, path: string, query: Query, limitMs: number): Promise<T> {
  const given = Object.entries(query).filter(([, value]) => value !== undefined);
  const response = await fetch(`/api/${path}?${new URLSearchParams(given as [string, string][])}`, {
    method,
    headers: { 'x-tidemark': 'page' },
    signal: AbortSignal.timeout(limitMs),
  });
  const body: unknown = await response.json();
  if (!response.ok) throw new Error((body as PageError).message);
  return body as T;
}
