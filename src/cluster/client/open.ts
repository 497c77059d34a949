import { findKernels } from '../../package-files.ts';
import { Client } from '../client.ts';
import { checkAddresses } from './address.ts';
import { checkSecurity, type SecurityOptions } from './security.ts';
import { TcpAdmin } from './tcp-admin.ts';
import { TcpSession } from './tcp-session.ts';

export async function openSession(
  brokers: readonly string[],
  deliveryTimeoutMs: number,
  rack?: string,
  security: SecurityOptions = {},
): Promise<TcpSession> {
  const addresses = checkAddresses(brokers);
  const checked = checkSecurity(security);
  findKernels();
  return TcpSession.open(addresses, deliveryTimeoutMs, rack, checked);
}

export function clientOf(session: TcpSession): Client {
  const admin = new TcpAdmin(session);
  return new Client(session, (request) => admin.answer(request));
}
