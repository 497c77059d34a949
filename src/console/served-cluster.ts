import type { Queue } from '../../client/queue/queue.ts';
import type { ReadOptions } from '../../client/read.ts';
import type { ClusterStatus } from '../../status-types.ts';
import type { ReadResult } from '../../types.ts';
import type { Faults } from '../faults.ts';
import type { ClusterEvents } from '../monitor/changes.ts';
import type { Health } from '../monitor/health.ts';
import type { TrafficMeter } from '../monitor/traffic-meter.ts';

/** What the HTTP server needs from the Cluster that starts it. */
export interface ServedCluster {
  readonly addresses: readonly string[];
  readonly faults: Pick<Faults, 'kill' | 'pause' | 'resume' | 'isolate' | 'heal'>;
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
