import { apiVersions } from '../../../src/kafka/protocol/cluster.ts';
import { WireClient } from '../../threads/wire-client.ts';

/** A long poll that waits this long outlasts its test file, so only an event can end it. */
export const ENDLESS_MS = 3_600_000;

/** Resolves when the broker has served what the client has sent: it has responded on a later connection. */
export async function untilServed({ socket }: WireClient): Promise<void> {
  const later = await WireClient.connect(`${socket.remoteAddress}:${socket.remotePort}`);
  await later.ask(apiVersions, 0, {});
  await later.close();
}
