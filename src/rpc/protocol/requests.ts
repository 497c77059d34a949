// Encodes and decodes requests and responses of Kafka's protocol, with their headers.
import { requestHeader, requestHeaderVersion, responseHeader, responseHeaderVersion } from './headers.ts';
import type { Api } from './schema/message.ts';
import { Reader } from './schema/reader.ts';
import type { Fields, Message, Partially } from './schema/types.ts';
import { Writer } from './schema/writer.ts';

interface EncodingOptions {
  readonly clientId?: string | undefined;
  readonly correlationId?: number;
  /** The size of the buffer to begin with. With a good estimate, the bytes are copied only once. */
  readonly expectedBytes?: number | undefined;
}

export function encodeRequest<Q extends Fields>(
  api: Api<Q>,
  version: number,
  request: Partially<Message<Q>>,
  { clientId = 'tidemark', correlationId = 0, expectedBytes }: EncodingOptions,
): Buffer {
  const writer = new Writer(expectedBytes);
  const header = { requestApiKey: api.key, requestApiVersion: version, correlationId, clientId };
  requestHeader.write(writer, header, requestHeaderVersion(api, version));
  api.request.write(writer, request, version);
  return writer.written;
}

export function decodeResponse<A extends Fields>(
  api: Api<Fields, A>,
  version: number,
  response: Buffer,
): Message<A> {
  const reader = new Reader(response);
  responseHeader.read(reader, responseHeaderVersion(api, version));
  return api.response.read(reader, version);
}
