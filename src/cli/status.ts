import { hostname } from 'node:os';
import type { Command } from 'commander';
import type { Processes } from '../engine/common/status-types.ts';
import type { ClusterDescription } from '../kafka/client/cluster-description.ts';
import { CommandError, ExitCode, type Terminal } from './command-line.ts';
import { printResults, table } from './output.ts';
import { type RemoteOptions, remoteCommand, withCluster } from './remote.ts';
import { type ShownStatus, statusText } from './status-text.ts';

export function statusCommand(terminal: Terminal): Command {
  return remoteCommand('status', 'show the brokers and topics of a cluster, and with --data its processes')
    .option('--json', 'print one JSON object')
    .action(async (options: RemoteOptions) => {
      const [description, { failed }] = await withCluster(options, ({ describe, describeStorage }) =>
        Promise.all([describe(), describeStorage()]),
      );
      const { processes } = description;
      const lines = [
        ...(processes ? [...processesText(processes), ''] : []),
        ...statusText(withStates(description, failed)),
      ];
      printResults(terminal, options, [description], lines);
      const offline = description.topics.find(({ partitions }) =>
        partitions.some(({ leader }) => leader === -1),
      );
      if (offline) throw new CommandError(`A partition of '${offline.name}' has no leader.`, ExitCode.FAILED);
    });
}

function processesText({ host, connected }: Processes): string[] {
  const rows = [host, ...connected].map((each) => {
    const { program, pid, threadId, hostname: machine, version } = each;
    const isThis = pid === process.pid && machine === hostname();
    const role = each === host ? 'host' : 'connected';
    return [
      isThis ? 'this command' : program,
      role,
      threadId === 0 ? `${pid}` : `${pid}, thread ${threadId}`,
      machine,
      version,
    ];
  });
  return table([['process', 'role', 'pid', 'machine', 'version'], ...rows]);
}

/** A cluster lists only its running brokers, so the others are inferred from the replica lists. */
function withStates({ brokers, topics }: ClusterDescription, failed: ReadonlySet<number>): ShownStatus {
  const replicas = topics.flatMap(({ partitions }) => partitions.flatMap((partition) => partition.replicas));
  const ids = new Set([...brokers.map(({ id }) => id), ...replicas]);
  const shown = [...ids]
    .sort((one, other) => one - other)
    .map((id) => {
      const running = brokers.find((broker) => broker.id === id);
      const state = running === undefined ? 'down' : failed.has(id) ? 'no disk' : 'running';
      return { id, endpoint: running?.endpoint ?? null, state };
    });
  return { brokers: shown, topics };
}
