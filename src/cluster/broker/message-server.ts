import type { BrokerHost, InboundMessage, MessageSettings } from '../../engine/broker/broker-host.ts';
import { GroupCoordinator } from '../../groups/broker/group-coordinator.ts';
import { QueueCoordinator } from '../../queue/broker/queue-coordinator.ts';
import { Turns } from '../../rpc/broker/request-parts.ts';
import { type Services, serveRequest } from '../../rpc/broker/requests.ts';
import { TransactionCoordinator } from '../../transactions/broker/transaction-coordinator.ts';
import { commonHandlers } from './handlers.ts';

/** Responses of Kafka's protocol begin with their length. Here the frame has it. */
const LENGTH_BYTES = 4;

/**
 * Has the coordinators, and serves the messages of clients in this process and of other brokers. The listener serves
 * clients in other processes with the same coordinators. Records of clients in this process take a shorter way, through
 * shared memory.
 */
export class MessageServer implements Services {
  readonly groups: GroupCoordinator;
  readonly queues: QueueCoordinator;
  readonly transactions: TransactionCoordinator;
  readonly host: BrokerHost;
  readonly handlers = commonHandlers;
  readonly turns: Turns;
  /** Lets a pass follow. */
  readonly #wake: () => void;

  constructor(broker: BrokerHost, settings: MessageSettings, newMemberName: () => string, wake: () => void) {
    this.host = broker;
    this.turns = new Turns(broker.clock);
    this.#wake = wake;
    this.groups = new GroupCoordinator(broker, settings, newMemberName);
    this.queues = new QueueCoordinator(broker, this.groups, wake);
    this.transactions = new TransactionCoordinator(broker, settings, wake);
  }

  readonly metadata: Services['metadata'] = () => this.host.metadata();

  /** Serves clients with a link, and other brokers. */
  serve(message: InboundMessage, clientHost: string, respond: (response: Buffer) => void): void {
    const { client, bytes, coordinatorPartition, waits } = message;
    const end = (): void => this.host.cut(client, 'Its request could not be served.');
    serveRequest(bytes, this, { clientHost, coordinatorPartition, waits, end }, (pieces) => {
      respond((pieces.length === 1 ? pieces[0] : Buffer.concat(pieces)).subarray(LENGTH_BYTES));
      // Answers are sent by passes, and this one may come between two of them.
      this.#wake();
    });
  }

  /** Called a few times a second. Returns whether a pass has to follow, to write new records. */
  tick(): boolean {
    return [this.groups, this.queues, this.transactions].map((each) => each.tick()).includes(true);
  }

  close(): void {
    this.groups.close();
    this.transactions.close();
  }
}
