/** Do not use this for an identity, because an application's tests may mock Math.random. */
export function randomFraction(): number {
  return Math.random();
}

export function randomInt32(): number {
  return crypto.getRandomValues(new Int32Array(1))[0];
}

/**
 * Returns a random id as Kafka writes it: 16 bytes in 22 characters of base64url, never with a leading dash.
 */
export function newUuid(): string {
  for (;;) {
    const bytes = crypto.getRandomValues(Buffer.allocUnsafe(16));
    // These bits are the version and variant of a random UUID (RFC 9562).
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    const text = bytes.toString('base64url');
    if (!text.startsWith('-')) return text;
  }
}

export function newSalt(): Uint8Array {
  return crypto.getRandomValues(new Uint8Array(16));
}

/** Returns 11 letters and digits with about 60 random bits. */
export function newShortId(platform = { newUuid }): string {
  return platform.newUuid().replace(/[-_]/g, '').slice(0, 11);
}
