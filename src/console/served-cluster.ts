import type { ReadOptions } from '../engine/client/read.ts';
import type { ClusterStatus } from '../engine/common/status-types.ts';
import type { ReadResult } from '../engine/common/types.ts';
import type { TopicConfigDescription } from '../engine/shared/admin-requests.ts';
import type { ClusterEvents } from '../monitor/changes.ts';
import type { Health } from '../monitor/health.ts';
import type { TrafficMeter } from '../monitor/traffic-meter.ts';
import type { Queue } from '../queue/client/queue.ts';
import type { QueueOptions } from '../queue/client/types.ts';

/** What a console needs from a Cluster, or from a client of one. */
export interface ConsoleClient {
  readonly admin: {
    listTopics(): Promise<string[]>;
    describeTopicConfig(name: string): Promise<TopicConfigDescription>;
  };
  queue(name: string, options: QueueOptions): Queue;
}

/** What the HTTP server needs from the Cluster that starts it. */
export interface ServedCluster extends ConsoleClient {
  readonly addresses: readonly string[];
  readonly faults: {
    kill(broker: number): Promise<void>;
    pause(broker: number): Promise<void>;
    resume(broker: number): Promise<void>;
    isolate(brokers: readonly number[]): Promise<void>;
    heal(): Promise<void>;
  };
  startBroker(id: number): Promise<void>;
  stopBroker(id: number): Promise<void>;
  status(): ClusterStatus;
  health(): Health;
  problems(): Promise<string[]>;
  metricsText(): Promise<string>;
  meter(): Pick<TrafficMeter, 'read'>;
  read(topic: string, options: ReadOptions): Promise<ReadResult>;
  on<E extends keyof ClusterEvents>(event: E, listener: (...change: ClusterEvents[E]) => void): unknown;
}
