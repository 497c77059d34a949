import { BroadcastChannel } from 'node:worker_threads';
import type { Channel } from './ports.ts';

export function openChannel(name: string, onMessage: (message: unknown) => void): Channel {
  const channel = new BroadcastChannel(name);
  channel.onmessage = (event) => onMessage((event as { data: unknown }).data);
  return channel;
}
