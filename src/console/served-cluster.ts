import type { ReadOptions } from '../engine/client/read.ts';
import type { ClusterStatus } from '../engine/common/status-types.ts';
import type { ReadResult } from '../engine/common/types.ts';
import type { ClusterEvents } from '../monitor/changes.ts';
import type { Health } from '../monitor/health.ts';
import type { TrafficMeter } from '../monitor/traffic-meter.ts';
import type { Queue } from '../queue/client/queue.ts';

/** What the HTTP server needs from the Cluster that starts it. */
export interface ServedCluster {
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
  queue(name: string): Queue;
  on<E extends keyof ClusterEvents>(event: E, listener: (...change: ClusterEvents[E]) => void): unknown;
}
