// The thread of a broker without an extension: the log, and nothing above it.
import { runBrokerThread } from '../../src/engine/broker/broker-thread.ts';

await runBrokerThread();
