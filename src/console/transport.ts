// Requests and responses, apart from the API of Node.js or of fetch() through which they come.

import type { IncomingMessage, ServerResponse } from 'node:http';
import { TidemarkError } from '../engine/common/errors.ts';

/** The largest value of a job fits, as JSON in JSON. */
const MAX_BODY_BYTES = 4 << 20;
const COMMON_HEADERS = {
  'cache-control': 'no-store',
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'same-origin',
  'x-content-type-options': 'nosniff',
};

export interface ConsoleRequest {
  readonly method: string;
  readonly query: URLSearchParams;
  header(name: string): string | undefined;
  body(): Promise<string>;
}

export interface ConsoleResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Buffer;
}

export function respond(status: number, type: string, body: string, headers = {}): ConsoleResponse {
  return {
    status,
    headers: { ...COMMON_HEADERS, 'content-type': type, ...headers },
    body: Buffer.from(body),
  };
}

export const json = (status: number, body: unknown): ConsoleResponse =>
  respond(status, 'application/json; charset=utf-8', JSON.stringify(body));

export const text = (status: number, message: string, headers = {}): ConsoleResponse =>
  respond(status, 'text/plain; charset=utf-8', `${message}\n`, headers);

/** `parsed` is the body, if a framework has read it already. */
export function fromNode(request: IncomingMessage, parsed?: unknown): ConsoleRequest {
  const { method = '', url = '', headers } = request;
  return {
    method,
    query: queryOf(url),
    header: (name) => headers[name]?.toString(),
    body: async () => {
      if (!request.readableEnded) return readBody(request);
      return typeof parsed === 'string' || Buffer.isBuffer(parsed)
        ? parsed.toString()
        : JSON.stringify(parsed);
    },
  };
}

export function toNode(response: ServerResponse, { status, headers, body }: ConsoleResponse): void {
  response.writeHead(status, { ...headers, 'content-length': body.length }).end(body);
}

export function fromFetch({ method, url, headers, body }: Request): ConsoleRequest {
  return {
    method,
    query: queryOf(url),
    header: (name) => headers.get(name) ?? (name === 'host' ? new URL(url).host : undefined),
    body: () => readBody(body ?? []),
  };
}

export function toFetch({ status, headers, body }: ConsoleResponse): Response {
  return new Response(body, { status, headers });
}

function queryOf(url: string): URLSearchParams {
  return new URLSearchParams(/\?([^#]*)/.exec(url)?.[1]);
}

async function readBody(body: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<string> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.length;
    if (bytes > MAX_BODY_BYTES)
      throw new TidemarkError('MESSAGE_TOO_LARGE', `A request may have at most ${MAX_BODY_BYTES} bytes.`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}
