import { hostname } from 'node:os';
import type { Command } from 'commander';
import { readQueues } from '../console/queue-api.ts';
import { Redactor } from '../console/redaction.ts';
import { queuesOf } from '../console/sources.ts';
import type { Processes } from '../engine/common/status-types.ts';
import type { ClusterDescription } from '../kafka/client/cluster-description.ts';
import { findProblems, isSerious, type Problem } from '../monitor/problems.ts';
import { type CommandContext, ExitCode, inCommandLineTerms } from './command-line.ts';
import { printResults, table } from './output.ts';
import { type RemoteCluster, type RemoteOptions, remoteCommand, withCluster } from './remote.ts';
import { type ShownStatus, statusText } from './status-text.ts';

export function statusCommand(context: CommandContext): Command {
  return remoteCommand('status', 'show brokers, topics and problems, and with --data the processes')
    .option('--json', 'print one JSON object')
    .action((options: RemoteOptions) =>
      withCluster(options, async (cluster) => {
        const [description, { failed }, unreachable] = await Promise.all([
          cluster.describe(),
          cluster.describeStorage(),
          cluster.findUnreachable(),
        ]);
        const [{ processes }, status] = [description, withStates(description, failed, unreachable)];
        const found = await (cluster.problems?.() ?? problemsOverTcp(cluster, status));
        const problems = found.map((each) => ({ ...each, message: inCommandLineTerms(each.message) }));
        const lines = [...(processes ? [...processesText(processes), ''] : []), ...statusText(status)];
        if (problems.length > 0)
          lines.push('', ...problems.map((each) => `${each.severity}: ${each.message}`));
        printResults(context, options, [{ ...description, problems }], lines);
        if (problems.some(isSerious)) context.setExitCode(ExitCode.FAILED);
      }),
    );
}

async function problemsOverTcp({ client }: RemoteCluster, status: ShownStatus): Promise<Problem[]> {
  // The queues that this opens need no cleanup, because closing the client closes them.
  const all = await readQueues(await queuesOf(client, new Redactor()).list());
  // Skip queues that this user may not read. That is normal for a monitoring account, and is not a problem to report.
  const queues = all.filter(
    (queue) => !('error' in queue && queue.error.code === 'TOPIC_AUTHORIZATION_FAILED'),
  );
  return findProblems({ ...status, queues });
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

/**
 * Adds a state to each broker. The description has only the running brokers, so a broker that appears only in the
 * replica list of a partition is shown as down.
 */
function withStates(
  { brokers, topics }: ClusterDescription,
  failed: ReadonlySet<number>,
  unreachable: ReadonlyMap<number, string>,
): ShownStatus {
  const replicas = topics.flatMap(({ partitions }) => partitions.flatMap((partition) => partition.replicas));
  const ids = new Set([...brokers.map(({ id }) => id), ...replicas]);
  const shown = [...ids]
    .sort((one, other) => one - other)
    .map((id) => {
      const running = brokers.find((broker) => broker.id === id);
      if (running === undefined) return { id, endpoint: null, state: 'down' };
      const { endpoint } = running;
      if (failed.has(id))
        return { id, endpoint, state: 'no disk', reason: `The disk of broker ${id} has failed, or is full.` };
      if (!unreachable.has(id)) return { id, endpoint, state: 'running' };
      const reason = `The cluster lists broker ${id} as running, but it cannot be reached from here. ${unreachable.get(id)} Check the network, and the address in --advertise.`;
      return { id, endpoint, state: 'unreachable', reason };
    });
  return { brokers: shown, topics };
}
