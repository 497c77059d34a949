// The entry point of a broker thread, published as broker-thread.cjs.
import { runBrokerThread } from '../../engine/broker/broker-thread.ts';
import { heapLimitBytes } from '../../engine/platform/process-limits.ts';

runBrokerThread(async (...args) => {
  const { MessageServer } = await import('./message-server.ts');
  return new MessageServer(...args, heapLimitBytes());
});
