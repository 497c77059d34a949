// The API that spreads partitions evenly over the brokers. It exists only in Tidemark, so its API key lies far
// outside Kafka's range.
import {
  array,
  bool,
  int16,
  int32,
  int64,
  nullableArray,
  nullableString,
  string,
  structArray,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';

const loads = () =>
  structArray({
    broker: int32(),
    leaders: int32(),
    replicas: int32(),
    bytes: int64(),
    bytesPerSecond: int64(),
  });

/**
 * Plans a rebalance, and starts it unless `dryRun` is set. The request can be sent to any broker, which responds
 * without waiting for the moves to finish.
 */
export const rebalanceCluster = api({
  key: 10_100,
  name: 'RebalanceCluster',
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    /**
     * The brokers to spread the partitions over, or null for all running brokers. Brokers not in the list
     * lose their replicas.
     */
    brokers: nullableArray(int32()),
    /** The limit in bytes per second for each broker that copies replicas. 0: no limit. */
    throttle: int64(),
    dryRun: bool(),
    timeoutMs: int32({ default: 30_000 }),
  },
  response: {
    errorCode: int16(),
    errorMessage: nullableString(),
    moves: structArray({
      topic: string(),
      partition: int32(),
      before: array(int32()),
      after: array(int32()),
      bytes: int64(),
    }),
    bytes: int64(),
    before: loads(),
    after: loads(),
  },
});
