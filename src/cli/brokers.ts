import { Command, Option } from 'commander';
import type { Admin } from '../cluster/client/admin.ts';
import type { TidemarkError } from '../engine/common/errors.ts';
import { awaitedReplicas } from '../engine/core/metadata/election.ts';
import type { BrokerDescription } from '../engine/shared/admin-requests.ts';
import { duration, wholeNumber } from './arguments.ts';
import { CommandError, ExitCode, type Terminal } from './command-line.ts';
import { printResults, table } from './output.ts';
import { ProgressLine } from './progress.ts';
import { changeCluster, JSON_LINES, type RemoteOptions, remoteCommand, withCluster } from './remote.ts';

const TIMEOUT = new Option('--timeout <duration>', 'give up after this long without progress')
  .argParser(duration)
  .default(60_000, '1min');

interface BrokerOptions extends RemoteOptions {
  readonly id?: number;
  readonly rack?: string;
  readonly advertise?: string;
  readonly throttle?: number;
  readonly force?: true;
  readonly timeout: number;
}

/** Changes one broker, and resolves to the text to print. */
type Change = (admin: Admin, id: number, options: BrokerOptions, terminal: Terminal) => Promise<string>;

export function brokersCommand(terminal: Terminal): Command {
  const changeCommand = (name: string, description: string, change: Change, use = withCluster): Command =>
    remoteCommand(name, description)
      .argument('<id>', 'the id of the broker', wholeNumber)
      .action((id: number, options: BrokerOptions) =>
        use(options, async ({ client, describe }) => {
          // If this command is the host, the brokers run only until it exits, and the next host starts all of them
          // again. So `stop`, `start` and `kill` would have no lasting effect. A removal is stored, so `remove` is
          // allowed.
          if (name !== 'remove' && 'isHost' in client && client.isHost)
            throw new CommandError(
              `No process hosts ${options.data}, so its brokers are not running. All of them start with your application, or with \`tidemark start --data\`.`,
              ExitCode.FAILED,
            );
          const { brokers } = await describe([]);
          terminal.out(`${await change(client.admin, id, options, terminal)}\n`);
          const isOnlyAddress = brokers.find((each) => each.id === id)?.endpoint === options.bootstrap;
          const other = brokers.find((each) => each.id !== id);
          if (name !== 'start' && isOnlyAddress && other !== undefined && options.data === undefined)
            terminal.err(`Further commands need another broker's address: --bootstrap ${other.endpoint}\n`);
        }),
      );
  return new Command('brokers')
    .description('list, add, remove, stop and start the brokers of a running cluster')
    .addCommand(listCommand(terminal), { isDefault: true })
    .addCommand(addCommand(terminal))
    .addCommand(
      changeCommand(
        'remove',
        "move a broker's replicas to the others, and then remove it",
        remove,
        changeCluster,
      )
        .option('--throttle <bytes>', 'maximum bytes per second that each broker copies', wholeNumber)
        .addOption(TIMEOUT)
        .addHelpText('after', '\nAfter Ctrl-C, the replicas go on moving. Run the command again to finish.'),
    )
    .addCommand(
      changeCommand('stop', "transfer a broker's leaderships, and stop it", stop).option(
        '--force',
        'stop it even if a partition or the metadata quorum becomes unavailable',
      ),
    )
    .addCommand(
      changeCommand('start', 'start a broker, and wait until it is in sync', start).addOption(TIMEOUT),
    )
    .addCommand(changeCommand('kill', 'end a broker as a crash would, to test failover', kill));
}

function listCommand(terminal: Terminal): Command {
  return remoteCommand('list', 'list all brokers, including those that are down (default)')
    .option(...JSON_LINES)
    .action(async (options: RemoteOptions) => {
      const brokers = await withCluster(options, ({ client }) => client.admin.describeBrokers());
      const rows = brokers.map(({ id, address, rack, state, leaders, replicas, outOfSync }) => [
        id,
        address ?? '',
        rack ?? '',
        state,
        leaders,
        replicas,
        outOfSync,
      ]);
      const header = ['broker', 'address', 'rack', 'state', 'leads', 'replicas', 'out of sync'];
      printResults(terminal, options, brokers, table([header, ...rows]));
    });
}

function addCommand(terminal: Terminal): Command {
  return remoteCommand('add', 'add a broker')
    .option('--id <id>', 'from 1 to 127 (default: one more than the highest id)', wholeNumber)
    .option('--rack <name>', 'the rack of the broker')
    .option('--advertise <host[:port]>', 'address at which clients reach the broker, if it differs')
    .option(...JSON_LINES)
    .action((options: BrokerOptions) =>
      changeCluster(options, async ({ client: { admin } }) => {
        const { rack, advertise } = options;
        const { id } = await admin.alterBroker({ action: 'add', id: options.id, rack, advertise });
        const added = (await admin.describeBrokers()).filter((broker) => broker.id === id);
        if (options.data === undefined && added[0]?.address === null)
          throw new CommandError(
            `Broker ${id} has joined, but could not open its port. Run \`tidemark brokers remove ${id}\`, and then free the port or add a broker with another --id.`,
            ExitCode.FAILED,
          );
        const text = `Broker ${id} has joined. \`tidemark rebalance\` gives it its share of the partitions.`;
        printResults(terminal, options, added, [text]);
      }),
    );
}

const remove: Change = async (admin, id, { throttle, timeout }, terminal) => {
  const texts = {
    remaining: 'replicas have to move',
    interrupted: `The replicas go on moving, and broker ${id} stays. Run this command again to remove it, or \`tidemark reassign --cancel\` to cancel the moves.`,
  };
  const find = async () => (await admin.describeBrokers()).find((broker) => broker.id === id);
  const existed = (await find().catch(() => undefined)) !== undefined;
  const hasLeft = async (): Promise<boolean> => {
    try {
      return (await admin.alterBroker({ action: 'remove', id, throttle })).isDone;
    } catch (error) {
      if (!existed || (error as TidemarkError).code !== 'INVALID_ARGUMENT') throw error;
      // A request whose response was lost is sent again, and then finds its broker leaving or gone.
      const state = (await find())?.state;
      if (state !== undefined && state !== 'stopping' && state !== 'closing') throw error;
      return state === undefined;
    }
  };
  const isRemoved = await waitWhileProgressing(terminal, timeout, texts, async () => {
    // Repeat the request on every poll, so that the replicas of newly created topics move away too.
    if (await hasLeft()) return undefined;
    const brokers = await admin.describeBrokers();
    const lag = brokers.reduce((sum, broker) => sum + (broker.state === 'running' ? broker.lag : 0), 0);
    return { replicas: brokers.find((broker) => broker.id === id)?.replicas ?? 0, lag };
  });
  if (isRemoved) return `Broker ${id} has left.`;
  const moving = (await admin.listReassignments()).filter(({ removing }) => removing.includes(id));
  if (moving.length > 0)
    await admin.cancelReassignments(moving.map(({ topic, partition }) => ({ topic, partition })));
  // A broker that is down is not in sync, so the ISR is not needed to tell whether a move has waited for it.
  const awaitedIfDown = moving.flatMap((move) => awaitedReplicas({ ...move, isr: [] }, () => false));
  const down = (await admin.describeBrokers()).find(
    (broker) => broker.state !== 'running' && awaitedIfDown.includes(broker.id),
  );
  const hint =
    down === undefined
      ? 'Check with `tidemark brokers` that the others run, and try again with a higher --throttle or --timeout.'
      : `A move was waiting for broker ${down.id}, which is down. Start or remove that broker, and try again.`;
  throw new CommandError(
    `Broker ${id} was not removed, because the drain made no progress. Its ${moving.length} unfinished moves were cancelled. ${hint}`,
    ExitCode.FAILED,
  );
};

const stop: Change = async (admin, id, { force }) => {
  await admin.alterBroker({ action: 'stop', id, force });
  return `Broker ${id} has stopped.`;
};

const kill: Change = async (admin, id) => {
  await admin.alterBroker({ action: 'kill', id });
  return `Broker ${id} was killed.`;
};

const start: Change = async (admin, id, { timeout }, terminal) => {
  await admin.alterBroker({ action: 'start', id });
  const texts = { remaining: 'replicas have to catch up', interrupted: `Broker ${id} goes on catching up.` };
  const isInSync = await waitWhileProgressing(terminal, timeout, texts, async () => {
    const broker = (await admin.describeBrokers()).find((each) => each.id === id);
    const isDone = broker?.state === 'running' && broker.outOfSync === 0;
    return isDone ? undefined : { replicas: broker?.outOfSync ?? 0, lag: broker?.lag ?? 0 };
  });
  if (isInSync) return `Broker ${id} runs, and is in sync.`;
  throw new CommandError(
    `Broker ${id} was started, but does not catch up. \`tidemark brokers\` shows its state, and whether others are down.`,
    ExitCode.FAILED,
  );
};

type Remaining = Pick<BrokerDescription, 'replicas' | 'lag'>;

/**
 * Calls `poll` until it resolves to undefined, which means that the work is done, and then resolves to true. Resolves
 * to false if neither the number of remaining replicas nor their lag decreases within `timeoutMs`.
 */
async function waitWhileProgressing(
  terminal: Terminal,
  timeoutMs: number,
  texts: { readonly remaining: string; readonly interrupted: string },
  poll: () => Promise<Remaining | undefined>,
): Promise<boolean> {
  const progress = new ProgressLine(terminal);
  let before: Remaining | undefined;
  let checkAtMs = 0;
  let now: Remaining | undefined;
  await progress.pollUntil(async () => {
    now = await poll();
    if (now === undefined) return true;
    if (performance.now() >= checkAtMs) {
      if (before !== undefined && now.replicas >= before.replicas && now.lag >= before.lag) return true;
      before = now;
      checkAtMs = performance.now() + timeoutMs;
    }
    if (progress.isDue) progress.show(`${now.replicas} ${texts.remaining}, with ${now.lag} records to copy`);
    return false;
  }, texts.interrupted);
  return now === undefined;
}
