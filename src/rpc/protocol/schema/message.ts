import type { RequestType } from '../../../engine/shared/client-requests.ts';
import { int16, int32, nullableString } from './fields.ts';
import { MalformedMessageError, Reader } from './reader.ts';
import { structCodec } from './struct.ts';
import type { Codec, Fields, Message, Partially } from './types.ts';
import { Writer } from './writer.ts';

export interface Versions {
  /** The lowest and the highest version that the declaration covers. */
  readonly versions: readonly [min: number, max: number];
  /** The first version with compact lengths and tagged fields. Default: none. */
  readonly flexibleFrom?: number;
}

/**
 * One declaration for all versions of a message. The codec of a version is created when the version is first
 * used.
 */
export class Schema<F extends Fields> {
  readonly fields: F;
  readonly minVersion: number;
  readonly maxVersion: number;
  readonly flexibleFrom: number;
  /** The codecs created so far, indexed by version. */
  readonly #codecs: (Codec<Message<F>> | undefined)[] = [];

  constructor(fields: F, { versions, flexibleFrom = Number.POSITIVE_INFINITY }: Versions) {
    this.fields = fields;
    this.minVersion = versions[0];
    this.maxVersion = versions[1];
    this.flexibleFrom = flexibleFrom;
  }

  read(reader: Reader, version: number): Message<F> {
    return this.#codec(version).read(reader);
  }

  write(writer: Writer, value: Partially<Message<F>>, version: number): void {
    this.#codec(version).write(writer, value as Message<F>);
  }

  #codec(version: number): Codec<Message<F>> {
    const known = this.#codecs[version];
    if (known !== undefined) return known;
    const { minVersion, maxVersion } = this;
    if (!(version >= minVersion && version <= maxVersion)) {
      throw new RangeError(`The message has no version ${version}, only ${minVersion} to ${maxVersion}.`);
    }
    const codec = structCodec(this.fields, version, version >= this.flexibleFrom);
    this.#codecs[version] = codec;
    return codec;
  }
}

export type MessageOf<S> = S extends Schema<infer F> ? Message<F> : never;

/** An API of Kafka's protocol, with the versions that are declared here. A broker may serve fewer. */
export interface Api<Q extends Fields = Fields, A extends Fields = Fields>
  extends RequestType<Partially<Message<Q>>, Message<A>> {
  readonly flexibleFrom: number;
  readonly request: Schema<Q>;
  readonly response: Schema<A>;
}

const transientWriter = new Writer();

export function api<Q extends Fields, A extends Fields>(
  declaration: Versions & {
    readonly key: number;
    readonly name: string;
    readonly isDelayed?: boolean;
    readonly waitsForSync?: boolean;
    readonly request: Q;
    readonly response: A;
  },
): Api<Q, A> {
  const { key, name, isDelayed = false, waitsForSync = false } = declaration;
  const request = new Schema(declaration.request, declaration);
  const response = new Schema(declaration.response, declaration);
  const { minVersion, maxVersion, flexibleFrom } = request;
  return {
    key,
    name,
    isDelayed,
    waitsForSync,
    minVersion,
    maxVersion,
    flexibleFrom,
    request,
    response,
    encodeRequest(
      body,
      version,
      { clientId = 'tidemark', correlationId = 0, expectedBytes, isFramed, isTransient } = {},
    ) {
      const writer = isTransient ? transientWriter.reset() : new Writer(expectedBytes);
      if (isFramed) writer.int32(0);
      const header = { requestApiKey: key, requestApiVersion: version, correlationId, clientId };
      requestHeader.write(writer, header, requestHeaderVersion(this, version));
      request.write(writer, body, version);
      const { written } = writer;
      if (isFramed) written.writeInt32BE(written.length - 4);
      return written;
    },
    decodeResponse(bytes, version) {
      const reader = new Reader(bytes);
      responseHeader.read(reader, responseHeaderVersion(this, version));
      return response.read(reader, version);
    },
  };
}

/**
 * The schema of a message whose encoding starts with its version number. Such messages are stored in a log, or embedded
 * in a byte field of another message.
 */
export class VersionedSchema<F extends Fields> extends Schema<F> {
  readonly #writtenVersion: number;

  /** `written` is the version to encode. Default: the highest one. */
  constructor(fields: F, declaration: Versions & { readonly written?: number }) {
    super(fields, declaration);
    this.#writtenVersion = declaration.written ?? this.maxVersion;
  }

  encode(value: Partially<Message<F>>, version = this.#writtenVersion): Buffer {
    const writer = new Writer();
    writer.int16(version);
    this.write(writer, value, version);
    return writer.written;
  }

  /**
   * Decodes a message. An unknown newer version is read as the highest known version, which works because newer
   * versions only add fields at the end.
   */
  decode(bytes: Uint8Array): Message<F> {
    const reader = Reader.of(bytes);
    const version = reader.int16();
    if (version < this.minVersion)
      throw new MalformedMessageError(`The message has the unknown version ${version}.`);
    return this.read(reader, Math.min(version, this.maxVersion));
  }
}

const API_VERSIONS_KEY = 18;

export const requestHeader = new Schema(
  {
    requestApiKey: int16(),
    requestApiVersion: int16(),
    correlationId: int32(),
    // This field has the same encoding in all versions, so a broker can read it even in a version
    // that it does not know.
    clientId: nullableString({ neverFlexible: true }),
  },
  { versions: [1, 2], flexibleFrom: 2 },
);

export const responseHeader = new Schema({ correlationId: int32() }, { versions: [0, 1], flexibleFrom: 1 });

export function requestHeaderVersion(api: Pick<Api, 'flexibleFrom'>, version: number): number {
  return version < api.flexibleFrom ? 1 : 2;
}

/**
 * Returns the version of a response's header. For ApiVersions it is always 0, because a client sends that request
 * before it knows which versions the broker supports.
 */
export function responseHeaderVersion(api: Pick<Api, 'key' | 'flexibleFrom'>, version: number): number {
  return version < api.flexibleFrom || api.key === API_VERSIONS_KEY ? 0 : 1;
}
