// What a connected process and the main thread of its host say to each other: lines of JSON on the socket of
// the directory's lock. Records take other sockets, to the brokers' threads.
import type { Socket } from 'node:net';
import type { ErrorCode } from '../../engine/common/errors.ts';
import { packageVersion } from '../../engine/common/package-files.ts';
import type { Processes, ProcessInfo } from '../../engine/common/status-types.ts';
import type { Durability } from '../../engine/common/types.ts';
import { thisProgram } from '../../engine/platform/process-identity.ts';
import type { TopicInfo } from '../../engine/shared/client-messages.ts';

/**
 * Two versions of Tidemark share a directory if they have the same number here. Raise it with each change that an
 * earlier version would not understand: of these messages, of shared/admin-requests.ts or shared/client-frames.ts,
 * or of the newest version of a request in wire/. `Hello` and `Answer` must stay as they are, because they carry
 * the refusal.
 */
export const PROTOCOL = 1;

/** The argument of the first question, 'hello'. The host answers at once, and sends a Welcome when it is ready. */
export interface Hello {
  readonly secret: string;
  readonly protocol: number;
  readonly process: ProcessInfo;
  /** What the process expects of an acknowledgement. */
  readonly durability: Durability | undefined;
}

/** The cluster at the moment when a process joins. Notices report all later changes. */
export interface Welcome {
  readonly clusterId: string;
  readonly topics: readonly TopicInfo[];
  readonly brokers: readonly ListeningBroker[];
  readonly processes: Processes;
}

export interface ListeningBroker {
  readonly broker: number;
  readonly incarnation: number;
  readonly rack: string | null;
}

export interface Question {
  readonly sequence: number;
  readonly name: string;
  readonly argument?: unknown;
}

export interface Answer {
  readonly sequence: number;
  readonly value?: unknown;
  readonly error?: { readonly code: ErrorCode; readonly message: string };
}

export interface Notice {
  readonly notice: string;
  readonly argument: unknown;
}

let described: ProcessInfo | undefined;

export function describeThisProcess(): ProcessInfo {
  described ??= { ...thisProgram(), version: packageVersion() };
  return described;
}

export function encodeLine(message: Question | Answer | Notice): string {
  return `${JSON.stringify(message, toJson)}\n`;
}

/** Calls `take` with each message. Ends the connection if a line is not JSON, or is longer than `maxBytes()`. */
export function readLines(socket: Socket, take: (message: object) => void, maxBytes: () => number): void {
  let pieces: Buffer[] = [];
  let heldBytes = 0;
  socket.on('data', (bytes: Buffer) => {
    let from = 0;
    for (let end = bytes.indexOf('\n'); end !== -1 && !socket.destroyed; end = bytes.indexOf('\n', from)) {
      const message = decodeLine(Buffer.concat([...pieces, bytes.subarray(from, end)]).toString());
      pieces = [];
      heldBytes = 0;
      from = end + 1;
      if (message === undefined) socket.destroy();
      else take(message);
    }
    // The next read overwrites these bytes.
    if (from < bytes.length) pieces.push(Buffer.from(bytes.subarray(from)));
    heldBytes += bytes.length - from;
    if (heldBytes > maxBytes()) socket.destroy();
  });
}

function decodeLine(line: string): object | undefined {
  try {
    const message: unknown = JSON.parse(line, fromJson);
    return typeof message === 'object' && message !== null ? message : undefined;
  } catch {
    return undefined;
  }
}

// JSON has no maps, bytes or infinite numbers. V8's serializer has, but a version of Node.js may not read what a
// later one writes, and deploys replace Node.js too.
function toJson(this: Record<string, unknown>, key: string, value: unknown): unknown {
  const original = this[key];
  if (original instanceof Map) return { $map: [...original] };
  if (original instanceof Uint8Array) return { $bytes: Buffer.from(original).toString('base64') };
  if (typeof original === 'number' && !Number.isFinite(original)) return { $number: String(original) };
  return value;
}

function fromJson(_key: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if ('$map' in value) return new Map(value.$map as [unknown, unknown][]);
  if ('$bytes' in value) return Buffer.from(value.$bytes as string, 'base64');
  return '$number' in value ? Number(value.$number) : value;
}
