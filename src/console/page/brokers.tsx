import type { BrokerInfo, Fault, ShownBrokers, ShownHistory } from '../cluster-calls.ts';
import { Chart } from './chart.tsx';
import { bytes, count, duration, plural } from './format.ts';
import { Action, Badge, Facts, Show, Table, Title } from './parts.tsx';
import { change, useCall } from './server.ts';
import { stateName, stateTone, Timeline } from './timeline.tsx';

/** A fault with an `effect` is confirmed in a dialog first. */
const FAULTS: Readonly<Record<Fault, readonly [label: string, done: string, effect?: string]>> = {
  kill: ['Kill', 'Killed', 'Its thread ends at once, as in a crash. It stays down until you start it.'],
  pause: ['Pause', 'Paused', 'Its thread hangs until you resume it.'],
  isolate: ['Isolate', 'Isolated', 'It cannot reach the other brokers until you reconnect it.'],
  resume: ['Resume', 'Resumed'],
  reconnect: ['Reconnect', 'Reconnected all brokers, including'],
};

export function BrokerBadge({ of: { state, isPaused, isIsolated } }: { of: BrokerInfo }) {
  const faults = [isPaused && 'paused', isIsolated && 'isolated'].filter(Boolean);
  return (
    <Badge tone={faults.length > 0 ? 'bad' : stateTone(state)}>
      {[stateName(state), ...faults].join(', ')}
    </Badge>
  );
}

export function BrokersView() {
  const loaded = useCall('brokers', {});
  const history = useCall('history', {}).data;
  return (
    <>
      <Title text="Brokers" />
      <Show of={loaded}>
        {(cluster) => (
          <>
            <div class="columns">
              {cluster.brokers.map((broker) => (
                <Broker key={broker.id} of={broker} cluster={cluster} />
              ))}
            </div>
            {history && <Timeline of={history} />}
            {history && <Traffic of={history} />}
            <h2>Processes</h2>
            {cluster.processes ? (
              <Table label="Processes" columns={['Program', 'Role', '#Pid', '#Thread', 'Machine', 'Version']}>
                {cluster.processes.map(({ program, pid, threadId, hostname, version }, index) => (
                  <tr key={index}>
                    <td>{program}</td>
                    <td>{index === 0 ? <Badge tone="busy">host</Badge> : 'connected'}</td>
                    <td class="number">{pid}</td>
                    <td class="number">{threadId}</td>
                    <td>{hostname}</td>
                    <td>{version}</td>
                  </tr>
                ))}
              </Table>
            ) : (
              <p class="soft">
                Over TCP, brokers do not report their processes, their quorum, or why one is down.
              </p>
            )}
          </>
        )}
      </Show>
    </>
  );
}

type BrokerRow = ShownBrokers['brokers'][number];

/** Returns a warning if something would become unavailable without this broker. */
function outageWarning({ id, alone }: BrokerRow, { brokers, quorum }: ShownBrokers): string | undefined {
  const others = brokers.filter((each) => each.id !== id && each.state === 'running');
  if (others.length === 0)
    return 'This is the only broker that runs. Without it, no queue or topic can be read or written.';
  if (alone > 0)
    return `It has the only in-sync replica of ${plural(alone, 'partition')}, which will be unavailable.`;
  if (!quorum?.voters.includes(id)) return undefined;
  const voters = others.filter((each) => quorum.voters.includes(each.id)).length;
  const losesMajority = voters > 0 && 2 * voters <= quorum.voters.length;
  return losesMajority ? 'Without it, the metadata quorum has no majority.' : undefined;
}

function Broker({ of: broker, cluster }: { of: BrokerRow; cluster: ShownBrokers }) {
  const { id, state, endpoint, error, isPaused, isIsolated, leaders, replicas, inSync } = broker;
  const { quorum, hasFaults } = cluster;
  const warning = outageWarning(broker, cluster);
  const action = (label: string, done: string, effect: string | undefined, run: () => Promise<unknown>) => (
    <Action
      key={label}
      label={label}
      needs="administer"
      question={effect && `${label} broker ${id}?`}
      isDestructive
      run={() => run().then(() => `${done} broker ${id}.`)}
    >
      <p>{effect}</p>
      {warning && <p class="notice bad">{warning}</p>}
    </Action>
  );
  const fault = (name: Fault) => {
    const [label, done, effect] = FAULTS[name];
    return hasFaults && action(label, done, effect, () => change('injectFault', { id, fault: name }));
  };
  const isDown = ['closed', 'failed', 'offline'].includes(state);
  // Do not label a broker that is down as the controller. If it is the only voter, it still leads the quorum, because
  // voters run on the main thread.
  const isController = quorum?.leaderId === id && !isDown;
  return (
    <section class="card broker" aria-label={`Broker ${id}`}>
      <h2>
        Broker {id} <BrokerBadge of={broker} /> {isController && <Badge tone="busy">controller</Badge>}
      </h2>
      <Facts
        of={{
          Leads: plural(leaders, 'partition'),
          'Replicas in sync': `${count(inSync)} of ${count(replicas)}`,
          Address: endpoint ?? undefined,
          Rack: broker.rack ?? undefined,
        }}
      />
      {error && <p class="bad">{error}</p>}
      <div class="actions">
        {isDown
          ? action('Start', 'Started', undefined, () => change('changeBroker', { id, action: 'start' }))
          : action(
              'Stop',
              'Stopped',
              'It hands its partitions to other brokers, and stays down until you start it.',
              () => change('changeBroker', { id, action: 'stop' }),
            )}
        {!isDown && [fault('kill'), fault(isPaused ? 'resume' : 'pause')]}
        {isIsolated ? fault('reconnect') : !isDown && fault('isolate')}
      </div>
    </section>
  );
}

function Traffic({ of: { samples } }: { of: ShownHistory }) {
  const { data } = useCall('traffic', {});
  const times = data?.map(({ time }) => time) ?? [];
  const line = (label: string, color: 'accent' | 'warn', field: 'bytesIn' | 'bytesOut' | 'p50' | 'p99') => ({
    label,
    color,
    values: data?.map((each) => each[field]) ?? [],
  });
  return (
    <>
      <h2>Traffic</h2>
      <div class="charts">
        <Chart
          title="Records per second"
          times={samples.map(({ time }) => time)}
          series={[
            { label: 'committed', color: 'accent', values: samples.map(({ perSecond }) => perSecond) },
          ]}
        />
        {data && (
          <Chart
            title="Bytes per second"
            times={times}
            format={bytes}
            series={[line('in', 'accent', 'bytesIn'), line('out', 'warn', 'bytesOut')]}
          />
        )}
        {data && (
          <Chart
            title="Time to commit"
            times={times}
            format={duration}
            series={[line('median', 'accent', 'p50'), line('p99', 'warn', 'p99')]}
          />
        )}
      </div>
      {data === null && (
        <p class="soft note">
          Bytes and latencies are shown only by a console that has the Cluster itself, such as that of the
          option http.
        </p>
      )}
    </>
  );
}
