// Network addresses as users write them: 'host:port', with brackets around an IPv6 address.

const ADDRESS = /^(?:\[([\da-fA-F:.]+)\]|([^\s:/[\]]+))(?::(\d{1,5}))?$/;
const MAX_PORT = 65_535;

export interface ParsedAddress {
  readonly host: string;
  readonly port: number | undefined;
}

/** Returns undefined if the text is not an address. */
export function parseAddress(text: unknown): ParsedAddress | undefined {
  const parts = typeof text === 'string' ? ADDRESS.exec(text) : null;
  if (parts === null) return undefined;
  const port = parts[3] === undefined ? undefined : Number(parts[3]);
  return port === 0 || (port ?? 1) > MAX_PORT ? undefined : { host: parts[1] ?? parts[2], port };
}

/** Returns the address to listen on. `localhost` is replaced, because its DNS lookup would wait for libuv's pool. */
export function bindAddress(host: string): string {
  return host === 'localhost' ? '127.0.0.1' : host;
}

export function formatAddress(host: string, port: number): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}
