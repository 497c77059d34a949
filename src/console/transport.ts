// The console's requests and responses, and their adapters for node:http, Fastify, Hono and the fetch API.

import type { IncomingMessage, ServerResponse } from 'node:http';
import { TidemarkError } from '../engine/common/errors.ts';

/** Enough for the largest value of a job, escaped as a JSON string. */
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
  /** The remote IP address, which may belong to a proxy. Undefined for a `Request` of the Fetch API. */
  readonly address?: string | undefined;
  header(name: string): string | undefined;
  body(): Promise<string>;
  readonly takesGzip: boolean;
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

/** A Node.js request, or Fastify's wrapper around it. `body` is set if a framework has already parsed the body. */
type NodeRequest = (IncomingMessage | { readonly raw: IncomingMessage }) & { readonly body?: unknown };

interface FastifyReply {
  readonly raw: ServerResponse;
  code(status: number): this;
  headers(headers: object): this;
  send(body: Buffer): PromiseLike<unknown>;
}

interface HonoContext {
  readonly req: { readonly raw: Request; text(): Promise<string> };
}

export function fromNode(given: NodeRequest): ConsoleRequest {
  const request = 'readableEnded' in given ? given : given.raw;
  const { method = '', url = '', headers } = request;
  return {
    method,
    query: queryOf(url),
    address: request.socket?.remoteAddress,
    header: (name) => headers[name]?.toString(),
    body: async () => {
      if (!request.readableEnded) return readBody(request);
      const { body = '' } = given;
      return typeof body === 'string' || Buffer.isBuffer(body) ? body.toString() : JSON.stringify(body);
    },
    takesGzip: /\bgzip\b/.test(headers['accept-encoding']?.toString() ?? ''),
  };
}

export async function toNode(
  response: ServerResponse | FastifyReply,
  { status, headers, body }: ConsoleResponse,
): Promise<void> {
  // With Fastify, send through its reply object so that its hooks run. A hook may renew a session cookie.
  if (!('writeHead' in response)) await response.code(status).headers(headers).send(body);
  // The application may have responded already, after a timeout of its own.
  else if (!response.headersSent)
    response.writeHead(status, { ...headers, 'content-length': body.length }).end(body);
}

export function fromFetch(given: Request | HonoContext): ConsoleRequest {
  const request = 'req' in given ? given.req.raw : given;
  const { method, url, headers } = request;
  return {
    method,
    query: queryOf(url),
    header: (name) => headers.get(name) ?? (name === 'host' ? new URL(url).host : undefined),
    // If a middleware has already consumed the body, get it from Hono's cache.
    body: () => ('req' in given && request.bodyUsed ? given.req.text() : readBody(request.body ?? [])),
    // Never compress here, because Next.js drops the Content-Encoding of a Response and compresses the body again.
    takesGzip: false,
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
    // Read an oversized body to its end and discard it. A client that is still sending may miss the error response.
    if (bytes <= MAX_BODY_BYTES) chunks.push(chunk);
  }
  if (bytes > MAX_BODY_BYTES)
    throw new TidemarkError('MESSAGE_TOO_LARGE', `A request may have at most ${MAX_BODY_BYTES} bytes.`);
  return Buffer.concat(chunks).toString();
}
