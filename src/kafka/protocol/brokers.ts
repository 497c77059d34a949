// The APIs that list and change the brokers of a running cluster. They exist only in Tidemark, so their API keys lie
// far outside Kafka's range.
import {
  bool,
  int16,
  int32,
  int64,
  nullableString,
  string,
  structArray,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';

/** Lists all brokers. Unlike Metadata, it includes the brokers that are down. */
export const describeBrokers = api({
  key: 10_101,
  name: 'DescribeBrokers',
  versions: [0, 0],
  flexibleFrom: 0,
  isDelayed: true,
  request: {},
  response: {
    errorCode: int16(),
    errorMessage: nullableString(),
    brokers: structArray({
      id: int32(),
      state: string(),
      address: nullableString(),
      rack: nullableString(),
      isVoter: bool(),
      leaders: int32(),
      replicas: int32(),
      outOfSync: int32(),
      lag: int64(),
    }),
  },
});

/**
 * Carries a BrokerChangeRequest. To stop a broker, send the request to a different broker, because the stopped broker
 * could not respond.
 */
export const alterBroker = api({
  key: 10_102,
  name: 'AlterBroker',
  versions: [0, 0],
  flexibleFrom: 0,
  isDelayed: true,
  request: {
    action: string(),
    /** The id of the broker. When a broker is added, -1 chooses a free id. */
    id: int32({ default: -1 }),
    rack: nullableString(),
    advertise: nullableString(),
    /** For 'remove', how many bytes of replicas each broker may copy per second. 0 means no limit. */
    throttle: int64(),
    force: bool(),
    timeoutMs: int32({ default: 30_000 }),
  },
  response: { errorCode: int16(), errorMessage: nullableString(), id: int32(), isDone: bool() },
});
