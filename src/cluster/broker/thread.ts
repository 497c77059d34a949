// The entry point of a broker thread, published as broker-thread.js.
import { runBrokerThread } from '../../engine/broker/broker-thread.ts';

await runBrokerThread(async (...args) => {
  const { MessageServer } = await import('./message-server.ts');
  return new MessageServer(...args);
});
