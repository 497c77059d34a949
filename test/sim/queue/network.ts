import { receiveJobs, settleJobs } from '../../../src/queue/protocol/queues.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import { Reader } from '../../../src/rpc/protocol/schema/reader.ts';
import type { Fields, Message, Partially } from '../../../src/rpc/protocol/schema/types.ts';
import { Writer } from '../../../src/rpc/protocol/schema/writer.ts';
import { serveWith } from '../../engine/broker/api/fixtures.ts';
import type { Ask } from '../../queue/broker/queue-fixtures.ts';
import type { Dice } from '../dice.ts';
import { LossyLink } from '../lossy-link.ts';
import type { Scheduler } from '../scheduler.ts';
import type { QueueChecker } from './checker.ts';
import type { SimPartition } from './partition.ts';

/** When a client gives up. */
const TIMEOUT_MS = 5_000;

/** Carries requests to the leader and responses back. The checker sees both. */
export class SimNetwork {
  readonly link: LossyLink;
  readonly #scheduler: Scheduler;
  readonly #partition: SimPartition;
  readonly #checker: QueueChecker;

  constructor(scheduler: Scheduler, partition: SimPartition, checker: QueueChecker, dice: Dice) {
    this.link = new LossyLink(scheduler, dice);
    this.#scheduler = scheduler;
    this.#partition = partition;
    this.#checker = checker;
  }

  readonly ask: Ask = async <Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
  ) => {
    const bytes = api.encodeRequest(request, 0);
    const sent = withDefaults(api, request);
    const requestedMs = this.#scheduler.nowMs;
    if (api.key === settleJobs.key) this.#checker.settling(sent as never, requestedMs);
    const response = await this.link.request<Message<A>>(api.name, TIMEOUT_MS, (respond) => {
      const { queues } = this.#partition;
      if (queues === undefined) return;
      serveWith(bytes, { queues }, (served) => {
        const decoded = api.decodeResponse(served, 0);
        if (api.key === receiveJobs.key)
          this.#checker.received(sent as never, decoded as never, requestedMs, this.#scheduler.nowMs);
        if (api.key === settleJobs.key) this.#checker.settledAs(sent as never, decoded as never, requestedMs);
        respond(decoded);
      });
    });
    if (response === undefined) throw new Error('no response');
    return response;
  };
}

/** The request as the leader reads it. */
function withDefaults<Q extends Fields>(api: Api<Q>, request: Partially<Message<Q>>): Message<Q> {
  const writer = new Writer();
  api.request.write(writer, request, 0);
  return api.request.read(new Reader(writer.written), 0);
}
