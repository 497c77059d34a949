import type { Replica } from '../../core/replication/replica.ts';
import type { Port } from '../../platform/ports.ts';
import type { BrokerContext, BrokerServices } from '../broker-services.ts';
import { PeerMessages } from '../peer-messages.ts';
import type { FetchServer, LogStartMoved, PortMessage } from './fetch-server.ts';
import type { Peers } from './peers.ts';
import { type FollowerCheckpoints, ReplicaFetcher, ReplicaFetchers } from './replica-fetcher.ts';

/** How long after a message from another broker this thread avoids blocking. More messages usually follow soon. */
const BUSY_MS = 20;

interface CatchUpOptions extends FollowerCheckpoints, Pick<BrokerServices, 'serveMessage'> {
  readonly peers: Peers;
  readonly server: FetchServer;
  /** Called when a leader has deleted records. */
  onLogStartMoved(): void;
}

/**
 * Manages the ports to the other brokers, over which followers catch up with their leaders. As a follower, this broker
 * uses one ReplicaFetcher per leader. As a leader, it passes its followers' requests to the FetchServer.
 */
export class CatchUp {
  /** Kafka protocol requests between brokers, which use the same ports. */
  readonly messages: PeerMessages;
  readonly #context: BrokerContext;
  readonly #options: CatchUpOptions;
  readonly #ports = new Map<number, Port>();
  readonly #fetchers: ReplicaFetchers;
  #busyUntilMs = 0;

  constructor(context: BrokerContext, options: CatchUpOptions) {
    this.#context = context;
    this.#options = options;
    this.#fetchers = new ReplicaFetchers(context);
    const { id, clock } = context;
    this.messages = new PeerMessages({ id, clock, serveMessage: options.serveMessage }, (peer, message) => {
      const port = options.peers.isLinked(peer) ? this.#ports.get(peer) : undefined;
      port?.postMessage(message, [message.bytes.buffer]);
      return port !== undefined;
    });
  }

  /** Connects to a broker that has joined or restarted. `port` is undefined if it has already stopped again. */
  connect(peer: number, port: Port | undefined): void {
    this.#closePort(peer);
    const { peers } = this.#options;
    const fetcher =
      this.#fetchers.byLeader.get(peer) ??
      new ReplicaFetcher(peer, this.#context, this.#fetchers, peers, this.#options);
    this.#fetchers.byLeader.set(peer, fetcher);
    if (port !== undefined) this.#ports.set(peer, port);
    port?.on('message', (message) => void this.#onMessage(peer, port, message as PortMessage));
    fetcher.connect(port);
  }

  /** Drops all state of a broker that was removed from the cluster. */
  disconnect(peer: number): void {
    this.#closePort(peer);
    this.#fetchers.byLeader.get(peer)?.close();
    this.#fetchers.byLeader.delete(peer);
  }

  /**
   * Called when a simulated network partition ends, which may have dropped messages. Fails the pending requests to the
   * peer, and repeats the current fetch.
   */
  onReconnected(peer: number): void {
    this.messages.onPeerLost(peer);
    this.#fetchers.byLeader.get(peer)?.connect(this.#ports.get(peer));
  }

  /** Whether messages from other brokers are likely to arrive soon. */
  get isBusy(): boolean {
    for (const fetcher of this.#fetchers.byLeader.values()) if (fetcher.isFetching) return true;
    return this.messages.isWaiting || this.#context.clock.nowMs() < this.#busyUntilMs;
  }

  /** As a leader: tells a follower to advance its log starts. The message may get lost, so callers repeat it. */
  announceLogStart(follower: number): void {
    this.#ports.get(follower)?.postMessage({ type: 'log-start-moved' } satisfies LogStartMoved);
  }

  /** Makes a replica fetch from its leader's log until it can continue from the ring. */
  switchToLog(replica: Replica): void {
    if (replica.source === 'ring') replica.switchSource('log');
    this.#fetchers.byLeader.get(replica.info.leader)?.add(replica);
  }

  /**
   * Makes a replica follow a new leader. The replica first compares leader epochs to truncate the records that the
   * leader lacks (KIP-101, KIP-279). Only then does its LEO count towards the HWM.
   */
  follow(replica: Replica): void {
    this.leave(replica);
    this.switchToLog(replica);
  }

  /** Makes a replica outside the ISR fetch from the log once more, so that it reports that it has caught up. */
  recheckCaughtUp(replica: Replica): void {
    if (replica.source === 'ring' && replica.state === 'online') this.switchToLog(replica);
    // The replica is already fetching from the log. Fetch now, in case it waits for a throttle that was just removed.
    else this.#fetchers.byLeader.get(replica.info.leader)?.request();
  }

  /** Stops the replica from accepting records, from the ring or the log. */
  leave(replica: Replica): void {
    this.remove(replica);
    replica.switchSource('unverified');
  }

  /**
   * Stops fetching for a replica. All fetchers are told, because `replica.info` may already name a different leader.
   */
  remove(replica: Replica): void {
    for (const fetcher of this.#fetchers.byLeader.values()) fetcher.remove(replica);
  }

  close(): void {
    for (const fetcher of this.#fetchers.byLeader.values()) fetcher.close();
    for (const [peer, port] of this.#ports) {
      port.close();
      this.#options.server.remove(peer);
    }
    this.#ports.clear();
  }

  async #onMessage(peer: number, port: Port, message: PortMessage): Promise<void> {
    const { peers, server, onLogStartMoved } = this.#options;
    const { clock } = this.#context;
    this.#busyUntilMs = clock.nowMs() + BUSY_MS;
    // The next request or response can arrive while this one is handled. Without the yield, Node.js would deliver up to
    // a thousand of them in a row, and neither the broker loop nor the heartbeat would run meanwhile.
    if (message.type === 'request' || message.type === 'response') await clock.yieldToEventLoop();
    // Drop the message if the port was replaced or closed, or if a simulated network partition separates the two
    // brokers. Both brokers retry when the network partition ends.
    if (this.#ports.get(peer) !== port || !peers.isLinked(peer)) return;
    if (message.type === 'request') server.serve(peer, port, message);
    else if (message.type === 'response') this.#fetchers.byLeader.get(peer)?.onResponse(message);
    else if (message.type === 'joined') peers.onRejoined(peer, message.count);
    else if (message.type === 'log-start-moved') onLogStartMoved();
    else this.messages.onMessage(peer, message);
  }

  #closePort(peer: number): void {
    this.#ports.get(peer)?.close();
    this.#ports.delete(peer);
    this.#options.server.remove(peer);
    this.messages.onPeerLost(peer);
  }
}
