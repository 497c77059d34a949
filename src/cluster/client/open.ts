import { loadKernels } from '../../engine/platform/file-cache.ts';
import { checkAddresses } from '../../kafka/client/address.ts';
import { checkSecurity, type SecurityOptions } from '../../kafka/client/security.ts';
import { TcpAdmin } from '../../kafka/client/tcp-admin.ts';
import { TcpSession } from '../../kafka/client/tcp-session.ts';
import { Client } from './client.ts';

export async function openSession(
  brokers: readonly string[],
  deliveryTimeoutMs: number,
  rack?: string,
  security: SecurityOptions = {},
): Promise<TcpSession> {
  const addresses = checkAddresses(brokers);
  const checked = checkSecurity(security);
  loadKernels();
  return TcpSession.open(addresses, deliveryTimeoutMs, rack, checked);
}

export function clientOf(session: TcpSession): Client {
  const admin = new TcpAdmin(session);
  return new Client(session, (request) => admin.handle(request));
}
