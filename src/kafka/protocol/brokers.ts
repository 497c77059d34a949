// Lists and changes the brokers of a running cluster. Kafka has no such APIs, so the keys lie far outside its
// range.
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

/** Unlike Metadata, it also lists the brokers that are down. */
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

/** Carries a BrokerChangeRequest. Send it to another broker than the one that it stops, which could not respond. */
export const alterBroker = api({
  key: 10_102,
  name: 'AlterBroker',
  versions: [0, 0],
  flexibleFrom: 0,
  isDelayed: true,
  request: {
    action: string(),
    /** -1: any free id, for a broker that is added. */
    id: int32({ default: -1 }),
    rack: nullableString(),
    advertise: nullableString(),
    /** 0: no limit. */
    throttle: int64(),
    force: bool(),
    timeoutMs: int32({ default: 30_000 }),
  },
  response: { errorCode: int16(), errorMessage: nullableString(), id: int32(), isDone: bool() },
});
