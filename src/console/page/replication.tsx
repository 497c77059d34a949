import type { PartitionRow, ShownHistory } from '../cluster-calls.ts';
import { Chart } from './chart.tsx';
import { count } from './format.ts';
import { Filter, Pager } from './lists.tsx';
import { Badge, Show, Table, Title } from './parts.tsx';
import { href, type Route } from './route.ts';
import { useCall } from './server.ts';
import { Timeline } from './timeline.tsx';

const COLORS = ['accent', 'busy', 'warn', 'good', 'bad', 'soft'] as const;
/** The minimum number of offsets that a bar spans. Bars show only the end of the log, where replicas differ. */
const MIN_BAR_OFFSETS = 20;

export function ReplicationView({ path, query }: Route) {
  const [topic, partition = '0'] = path;
  const one = topic === undefined ? undefined : { topic, partition: Number(partition) };
  const loaded = useCall('history', one ?? {});
  const partitions = <Partitions of={one ?? {}} path={['replication', ...path]} query={query} />;
  return (
    <>
      <Title
        text={one ? `${topic}-${partition}` : 'Replication'}
        above={one ? [['Replication', '#/replication']] : []}
      />
      {one && <div class="note">{partitions}</div>}
      <Show of={loaded}>
        {(history) => (
          <>
            <Charts of={history} isOfOne={!!one} />
            <Timeline of={history} />
          </>
        )}
      </Show>
      {!one && (
        <>
          <h2>Partitions</h2>
          <div class="toolbar">
            <Filter label="Topic" path={['replication']} query={query} />
          </div>
          {partitions}
        </>
      )}
    </>
  );
}

function Charts({ of: { samples, brokers }, isOfOne }: { of: ShownHistory; isOfOne: boolean }) {
  const times = samples.map(({ time }) => time);
  const hasLags = samples.length === 0 || samples.some(({ lags }) => Object.keys(lags).length > 0);
  return (
    <div class="charts">
      {hasLags && (
        <Chart
          title="Records behind the leader"
          times={times}
          series={brokers.map(({ id }) => ({
            label: `broker ${id}`,
            color: COLORS[(id + COLORS.length - 1) % COLORS.length],
            values: samples.map(({ lags }) => lags[id] ?? 0),
          }))}
        />
      )}
      {!isOfOne && (
        <Chart
          title="Partitions"
          times={times}
          series={[
            { label: 'under-replicated', color: 'warn', values: samples.map((each) => each.underReplicated) },
            { label: 'without a leader', color: 'bad', values: samples.map((each) => each.leaderless) },
          ]}
        />
      )}
    </div>
  );
}

export function Partitions({ of, path, query }: Route & { of: { topic?: string; partition?: number } }) {
  const loaded = useCall('partitions', { ...of, filter: query.filter, page: query.page });
  return (
    <Show of={loaded}>
      {(found) =>
        found.total === 0 ? (
          <p class="empty">There are no {query.filter && 'such '}partitions.</p>
        ) : (
          <>
            <Table
              label="Partitions"
              columns={[
                'Partition',
                '#First offset',
                '#High watermark',
                'Replicas: log end offset (bar) and high watermark (line)',
              ]}
            >
              {found.rows.map((row) => (
                <tr key={`${row.topic} ${row.id}`}>
                  <th scope="row">
                    <a href={href(['replication', row.topic, String(row.id)])} title={row.error}>
                      {row.topic}-{row.id}
                    </a>{' '}
                    {row.leader === -1 && <Badge tone="bad">no leader</Badge>}
                  </th>
                  <td class="number">{row.logStart < 0 ? '?' : count(row.logStart)}</td>
                  <td class="number">{row.hwm < 0 ? '?' : count(row.hwm)}</td>
                  <td class="replicas">
                    <Replicas of={row} />
                  </td>
                </tr>
              ))}
            </Table>
            {Object.keys(found.rows[0].leo).length === 0 && (
              <p class="soft note">Over TCP, brokers do not report how far each replica is.</p>
            )}
            <Pager of={found} path={path} query={query} />
          </>
        )
      }
    </Show>
  );
}

function roleOf(broker: number, { leader, isr, adding }: PartitionRow): [role: string, color: string] {
  if (broker === leader) return ['leader', 'accent'];
  if (leader !== -1 && isr.includes(broker)) return ['in sync', 'soft'];
  return adding?.includes(broker) ? ['joining', 'busy'] : ['out of sync', 'bad'];
}

function Replicas({ of: row }: { of: PartitionRow }) {
  const { replicas, leo, hwm } = row;
  const ends = replicas.map((id) => Math.max(leo[id] ?? hwm, 0));
  const top = Math.max(...ends, hwm);
  const span = Math.max(MIN_BAR_OFFSETS, 1.5 * (top - Math.min(...ends)));
  const percent = (offset: number): string => `${Math.max(0, 100 - (100 * (top - offset)) / span)}%`;
  return [...replicas]
    .sort((one, other) => one - other)
    .map((id) => {
      const end = Math.max(leo[id], 0);
      const [role, color] = roleOf(id, row);
      return (
        <div key={id} class={color}>
          <span>Broker {id}</span>
          <span>{role}</span>
          {id in leo && (
            <>
              <span class="bar">
                <i style={{ width: percent(end) }} />
                {hwm >= 0 && <u style={{ left: percent(hwm) }} />}
              </span>
              <span class="number">{count(end)}</span>
              <span>{end < top && `${count(top - end)} behind`}</span>
            </>
          )}
        </div>
      );
    });
}
