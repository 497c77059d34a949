import type { RaftMessage } from '../../src/engine/core/raft/index.ts';
import type { Dice } from './dice.ts';
import { nameOf } from './observer.ts';
import { healedNetwork, type Plan } from './plan.ts';
import type { Scheduler } from './scheduler.ts';

const KINDS: readonly RaftMessage['kind'][] = [
  'vote-request',
  'vote-response',
  'append',
  'append-response',
  'heartbeat',
  'heartbeat-response',
  'snapshot',
  'timeout-now',
];

/** Links that lose, duplicate, delay and reorder messages. A link can be disconnected in one direction. */
export class Network {
  readonly #scheduler: Scheduler;
  readonly #dice: Dice;
  readonly #arrive: (message: RaftMessage) => void;
  #settings: Plan['network'];
  /** The disconnected links as `from * 100 + to`. */
  readonly #disconnected = new Set<number>();

  constructor(
    scheduler: Scheduler,
    dice: Dice,
    settings: Plan['network'],
    arrive: (message: RaftMessage) => void,
  ) {
    this.#scheduler = scheduler;
    this.#dice = dice;
    this.#settings = settings;
    this.#arrive = arrive;
  }

  send(message: RaftMessage): void {
    const dice = this.#dice;
    const { lossPercent, doublePercent } = this.#settings;
    const isLost = this.#disconnected.has(message.from.id * 100 + message.to.id) || dice.percent(lossPercent);
    this.#scheduler.mix(KINDS.indexOf(message.kind) * 100 + message.from.id * 10 + message.to.id);
    this.#scheduler.mix(message.term * 2 + (isLost ? 1 : 0));
    if (isLost) {
      if (this.#scheduler.isTraced) this.#scheduler.note(`lost: ${describeMessage(message)}`);
      return;
    }
    this.#carry(message);
    if (dice.percent(doublePercent)) this.#carry(message);
  }

  disconnect(from: number, to: number): void {
    this.#disconnected.add(from * 100 + to);
  }

  restore(from: number, to: number): void {
    this.#disconnected.delete(from * 100 + to);
  }

  heal(): void {
    this.#disconnected.clear();
    this.#settings = healedNetwork;
  }

  #carry(message: RaftMessage): void {
    const dice = this.#dice;
    const { delayMs, latePercent, lateMs } = this.#settings;
    const late = dice.percent(latePercent) ? dice.between(0, lateMs) : 0;
    const delay = dice.between(delayMs[0], delayMs[1]) + late;
    this.#scheduler.schedule(
      delay,
      'message',
      () => describeMessage(message),
      () => this.#arrive(message),
    );
  }
}

function describeMessage(message: RaftMessage): string {
  const { kind, from, to, term } = message;
  return `${nameOf(from)} -> ${nameOf(to)} ${kind} term ${term}${contentOf(message)}`;
}

function contentOf(message: RaftMessage): string {
  switch (message.kind) {
    case 'vote-request': {
      const flags = `${message.isPreVote ? ' (pre-vote)' : ''}${message.isTransfer ? ' (transfer)' : ''}`;
      return `${flags}, log ends at ${message.lastIndex}/${message.lastTerm}`;
    }
    case 'vote-response':
      return `${message.isPreVote ? ' (pre-vote)' : ''} ${message.isGranted ? 'granted' : 'rejected'}`;
    case 'append': {
      const entries = message.entries.map((entry) => `${entry.index}/${entry.term} ${entry.kind}`);
      return ` after ${message.prevIndex}/${message.prevTerm} commit ${message.commit} [${entries.join(', ')}]`;
    }
    case 'append-response':
      return message.isAccepted
        ? ` accepted up to ${message.index}`
        : ` rejected at ${message.index}, has term ${message.conflictTerm} from ${message.conflictIndex}`;
    case 'heartbeat':
      return ` commit ${message.commit}`;
    case 'snapshot':
      return ` of ${message.snapshot.index}/${message.snapshot.term}`;
    case 'heartbeat-response':
    case 'timeout-now':
      return '';
  }
}
