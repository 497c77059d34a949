import { type ErrorCode, errorNumber } from '../../engine/common/errors.ts';
import type { Api } from '../protocol/schema/message.ts';
import { MalformedMessageError } from '../protocol/schema/reader.ts';
import type { Fields, Message, Partially } from '../protocol/schema/types.ts';

type Response = Partially<Message<Fields>>;

/** The connection that a response is sent to. */
export interface ExchangeClient<Encoded> {
  encode(response: Response, version: number): Encoded;
  respond(encoded: Encoded): void;
  /** Closes the connection. This is the only way to report an error if the response has no field for it. */
  disconnect(): void;
  /** Warns the user of an exception, or throws it again if the broker must end because of it. */
  failed(api: string, error: unknown): void;
}

/**
 * One request and its response. If the handler throws an exception, at once or later, only this request
 * fails: the client gets an error or loses its connection, and the broker goes on.
 */
export class Exchange<Encoded> {
  readonly #api: Api;
  readonly #version: number;
  readonly #client: ExchangeClient<Encoded>;
  #state: 'open' | 'failed' | 'answered' = 'open';

  constructor(api: Api, version: number, client: ExchangeClient<Encoded>) {
    this.#api = api;
    this.#version = version;
    this.#client = client;
  }

  readonly answer = (response: Response, version = this.#version): void => {
    if (this.#state === 'answered') return;
    let encoded: Encoded;
    try {
      encoded = this.#client.encode(response, version);
    } catch (error) {
      this.failed(error);
      return;
    }
    this.#state = 'answered';
    this.#client.respond(encoded);
  };

  /** Handles an exception of the handler. */
  readonly failed = (error: unknown): void => {
    this.#client.failed(this.#api.name, error);
    if (this.#state !== 'open') return;
    this.#state = 'failed';
    try {
      this.answer(
        refusal(this.#api, this.#version, 'UNKNOWN_SERVER_ERROR', 'The broker has failed to serve it.'),
      );
    } catch {
      this.#client.disconnect();
    }
  };
}

/**
 * Returns a response that contains only an error. Throws if this version of the response has no error field.
 */
export function refusal(api: Api, version: number, error: ErrorCode, sentence: string): Response {
  const { from = 0, to = api.maxVersion } = api.response.fields.errorCode ?? {
    from: Number.POSITIVE_INFINITY,
  };
  const isDeclared = version >= api.minVersion && version <= api.maxVersion;
  if (isDeclared && version >= from && version <= to) return { errorCode: errorNumber(error) };
  throw new MalformedMessageError(sentence);
}
