import { requireInteger, requireOptions, show, TidemarkError } from '../engine/common/errors.ts';
import { serverOptions } from '../kafka/main/listen-options.ts';

export interface HttpOptions {
  /** The port to listen on. Default 8080. With 0, any free port: see `cluster.httpAddress`. */
  readonly port?: number;
  /** The address to listen on. Default 127.0.0.1, which only this machine reaches. */
  readonly host?: string;
}

export type HttpSettings = Required<HttpOptions>;

const PORT_DEFAULT = 8080;
const HOST_DEFAULT = '127.0.0.1';
const MAX_PORT = 65_535;

export function checkHttp(http: unknown = false): HttpSettings | undefined {
  if (http === false) return undefined;
  const options: HttpOptions = serverOptions('http', http);
  requireOptions('http', options, ['port', 'host']);
  const { port = PORT_DEFAULT, host = HOST_DEFAULT } = options;
  requireInteger('http.port', port, 0, MAX_PORT);
  if (typeof host !== 'string' || host === '')
    throw new TidemarkError('INVALID_ARGUMENT', `http.host must be an address; got ${show(host)}.`);
  return { port, host };
}
