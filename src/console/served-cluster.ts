import type { ReadOptions } from '../engine/client/read.ts';
import type { ClusterStatus } from '../engine/common/status-types.ts';
import type { ReadResult, RecordInput, RecordPlace } from '../engine/common/types.ts';
import type { PartitionName, TopicConfigDescription } from '../engine/shared/admin-requests.ts';
import type { TcpSession } from '../kafka/client/tcp-session.ts';
import type { ClusterEvents } from '../monitor/changes.ts';
import type { Health } from '../monitor/health.ts';
import type { TrafficMeter } from '../monitor/traffic-meter.ts';
import type { Queue } from '../queue/client/queue.ts';
import type { QueueOptions } from '../queue/client/types.ts';
import type { OffsetChange, PartitionLag, Reset } from './cluster-calls.ts';

/** What a console needs from a Cluster, or from a client of one. */
export interface ConsoleClient {
  readonly admin: {
    listTopics(): Promise<string[]>;
    describeTopicConfig(name: string): Promise<TopicConfigDescription>;
  };
  queue(name: string, options: QueueOptions): Queue;
}

/**
 * What the views of topics, groups and brokers need besides. Every client has it.
 *
 * @internal
 */
export interface ClusterClient extends ConsoleClient {
  readonly admin: ConsoleClient['admin'] & {
    listGroups(): Promise<{ group: string; state: string }[]>;
    describeGroup(group: string): Promise<DescribedGroup>;
    resetOffsets(
      group: string,
      options: {
        topics: readonly string[];
        to: Exclude<Reset['to'], { time: number }> | Date;
        dryRun: boolean;
      },
    ): Promise<OffsetChange[]>;
    alterBroker(change: { action: 'start' | 'stop'; id: number; force: boolean }): Promise<unknown>;
  };
  /** A client without `status()` has a session over TCP. */
  readonly session?: TcpSession;
  status?(): ClusterStatus | Promise<ClusterStatus>;
  producer(options: { deliveryTimeoutMs: number }): {
    send(topic: string, record: RecordInput): Promise<RecordPlace>;
    close(): Promise<void>;
  };
}

/**
 * Every client is one. It is no part of ClusterClient, so that handlers can read only through a Redactor.
 *
 * @internal
 */
export interface RecordReader {
  read(topic: string, options: ReadOptions): Promise<ReadResult>;
}

/** @internal */
export interface DescribedGroup {
  readonly group: string;
  readonly state: string;
  readonly members: readonly {
    readonly memberId: string;
    readonly clientId: string;
    readonly partitions: readonly PartitionName[];
  }[];
  readonly partitions: readonly PartitionLag[];
}

/**
 * What only a Cluster has, and what the HTTP server needs from the one that starts it.
 *
 * @internal
 */
export interface ServedCluster extends ClusterClient {
  readonly faults: {
    kill(broker: number): Promise<void>;
    pause(broker: number): Promise<void>;
    resume(broker: number): Promise<void>;
    isolate(brokers: readonly number[]): Promise<void>;
    reconnect(): Promise<void>;
  };
  stopBroker(id: number): Promise<void>;
  health(): Health;
  problems(): Promise<string[]>;
  metricsText(): Promise<string>;
  meter(): Pick<TrafficMeter, 'read'>;
  on<E extends keyof ClusterEvents>(event: E, listener: (...change: ClusterEvents[E]) => void): unknown;
  off<E extends keyof ClusterEvents>(event: E, listener: (...change: ClusterEvents[E]) => void): unknown;
}
