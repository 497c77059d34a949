// A client of Kafka's protocol that does what the test says, and nothing more.
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { Cluster } from '../../src/index.ts';
import {
  type Api,
  requestHeader,
  requestHeaderVersion,
  responseHeader,
  responseHeaderVersion,
} from '../../src/rpc/protocol/schema/message.ts';
import { Reader } from '../../src/rpc/protocol/schema/reader.ts';
import type { Fields, Message, Partially } from '../../src/rpc/protocol/schema/types.ts';
import { Writer } from '../../src/rpc/protocol/schema/writer.ts';

/** A whole request, with its length before it. */
export function encodeRequest<Q extends Fields, A extends Fields>(
  api: Api<Q, A>,
  version: number,
  request: Partially<Message<Q>>,
  correlationId = 0,
): Buffer {
  const writer = new Writer();
  writer.int32(0);
  const header = { requestApiKey: api.key, requestApiVersion: version, correlationId, clientId: 'test' };
  requestHeader.write(writer, header, requestHeaderVersion(api, version));
  api.request.write(writer, request, version);
  writer.written.writeInt32BE(writer.length - 4, 0);
  return writer.written;
}

export class WireClient {
  readonly socket: Socket;
  /** The correlation ids of all responses, as they have arrived. */
  readonly responded: number[] = [];
  /** Everything that has arrived, while `isRaw`. */
  text = '';
  readonly ended: Promise<unknown>;
  readonly #waiting = new Map<number, (frame: Buffer) => void>();
  #correlation = 0;

  private constructor(socket: Socket, isRaw: boolean) {
    this.socket = socket;
    // Unlike once(), this does not reject when the connection is reset.
    this.ended = new Promise((resolve) => {
      socket.once('close', resolve);
    });
    socket.on('error', () => undefined);
    let unread: Buffer = Buffer.alloc(0);
    socket.on('data', (bytes) => {
      if (isRaw) this.text += bytes.toString('latin1');
      else unread = this.#takeAll(Buffer.concat([unread, bytes]));
    });
  }

  /** With `isRaw`, what arrives is no Kafka. */
  static async connect(address: string, isRaw = false): Promise<WireClient> {
    const colon = address.lastIndexOf(':');
    const socket = connect({ host: address.slice(0, colon), port: Number(address.slice(colon + 1)) });
    await once(socket, 'connect');
    return new WireClient(socket, isRaw);
  }

  /** Rejects if the connection ends without a response. */
  async ask<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    version: number,
    request: Partially<Message<Q>>,
  ): Promise<Message<A>> {
    const correlationId = ++this.#correlation;
    const responded = new Promise<Buffer>((resolve, reject) => {
      this.#waiting.set(correlationId, resolve);
      void this.ended.then(() => reject(new Error(`the connection has ended without a response`)));
    });
    this.socket.write(encodeRequest(api, version, request, correlationId));
    const reader = new Reader(await responded);
    responseHeader.read(reader, responseHeaderVersion(api, version));
    return api.response.read(reader, version);
  }

  close(): Promise<unknown> {
    this.socket.destroy();
    return this.ended;
  }

  /** Returns the beginning of a response whose rest has not arrived. */
  #takeAll(bytes: Buffer): Buffer {
    let at = 0;
    while (bytes.length - at >= 4 && bytes.length - at >= 4 + bytes.readInt32BE(at)) {
      const frame = bytes.subarray(at + 4, at + 4 + bytes.readInt32BE(at));
      at += 4 + frame.length;
      const correlationId = frame.readInt32BE(0);
      this.responded.push(correlationId);
      this.#waiting.get(correlationId)?.(frame);
      this.#waiting.delete(correlationId);
    }
    return bytes.subarray(at);
  }
}

/** Sends one request to the first broker, and resolves to its response. */
export async function ask<Q extends Fields, A extends Fields>(
  cluster: Cluster,
  api: Api<Q, A>,
  request: Partially<Message<Q>>,
  version = api.maxVersion,
): Promise<Message<A>> {
  const client = await WireClient.connect(cluster.addresses[0]);
  try {
    return await client.ask(api, version, request);
  } finally {
    await client.close();
  }
}
