// Calls the console without a browser.
import { once } from 'node:events';
import { createServer, type RequestListener, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { CHANGE_HEADER, type Overview, type QueueCalls } from '../../src/console/calls.ts';
import type { ClusterCalls } from '../../src/console/cluster-calls.ts';
import type { ConsoleHandler } from '../../src/console/index.ts';

export const CHANGE = { [CHANGE_HEADER]: '1' };

export interface Sent {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
}

export interface Received {
  readonly status: number;
  readonly headers: Readonly<Record<string, unknown>>;
  readonly body: string;
}

/** Sends any method and any headers. fetch() would reject some of them. */
export async function send(url: string, { method = 'GET', headers, body }: Sent = {}): Promise<Received> {
  const length = body !== undefined && { 'content-length': Buffer.byteLength(body) };
  const sent = request(url, { method, headers: { ...headers, ...length }, agent: false }).end(body);
  const [response] = await once(sent, 'response');
  return { status: response.statusCode, headers: response.headers, body: await text(response) };
}

export async function withListener(
  listener: RequestListener,
  use: (origin: string) => Promise<void>,
): Promise<void> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  await once(server, 'listening');
  try {
    await use(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

/** A logger that keeps its lines, each with its level. */
export function recordingLogger() {
  const lines: Record<string, unknown>[] = [];
  const at = (level: string) => (fields: object) => void lines.push({ level, ...fields });
  return { lines, info: at('info'), warn: at('warn'), error: at('error') };
}

type Calls = QueueCalls & ClusterCalls & { overview: [object, Overview] };

/** Returns a function that makes a call that has to succeed. */
export function callsOf({ fetch }: ConsoleHandler) {
  return async <Name extends keyof Calls>(name: Name, given: Calls[Name][0]): Promise<Calls[Name][1]> => {
    const init = { method: 'POST', headers: CHANGE, body: JSON.stringify(given) };
    const response = await fetch(new Request(`http://localhost/?call=${name}`, init));
    const body = await response.text();
    assert.is(response.status, 200, `${name}: ${body}`);
    return JSON.parse(body);
  };
}
