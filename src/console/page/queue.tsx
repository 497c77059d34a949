import type { QueueRow, ShownQueue } from '../calls.ts';
import { Chart } from './chart.tsx';
import { count, dateTime, duration, period, plural } from './format.ts';
import { STATES } from './job-actions.tsx';
import { Jobs } from './jobs.tsx';
import { Action, Badge, Facts, Preview, Show, Table, Time, Title } from './parts.tsx';
import { href, type Query } from './route.ts';
import { change, useCall } from './server.ts';

const SCHEDULE_POLL_MS = 10_000;
const CHART_WINDOW_S = 300;

export function QueueTable({ queues }: { queues: readonly QueueRow[] }) {
  return (
    <>
      <h2>Queues</h2>
      <Table
        label="Queues"
        columns={['Queue', ...STATES.map((state) => `#${state}`), '#Workers', '#Longest wait']}
      >
        {queues.map(({ name, counts }) => (
          <tr key={name}>
            <th scope="row">
              <a href={href(['queues', name])}>{name}</a>{' '}
              {counts?.isPaused && <Badge tone="warn">paused</Badge>}
            </th>
            {STATES.map((state) => (
              <td key={state} class={`number ${state} ${counts?.[state] ? '' : 'zero'}`}>
                {counts?.[state] ? (
                  <a
                    class={state === 'failed' ? 'bad' : undefined}
                    href={href(['queues', name], { state })}
                    aria-label={`${count(counts[state])} ${state} in ${name}`}
                  >
                    {count(counts[state])}
                  </a>
                ) : (
                  <span class="soft">{counts ? 0 : '?'}</span>
                )}
              </td>
            ))}
            <td class="number">{counts?.workers ?? '?'}</td>
            <td class="number">{counts?.waiting ? duration(counts.oldestWaitingMs) : ''}</td>
          </tr>
        ))}
      </Table>
    </>
  );
}

export function QueueView({ queue, query }: { queue: string; query: Query }) {
  const loaded = useCall('queue', { queue });
  const isPaused = loaded.data?.counts.isPaused;
  const togglePause = async (): Promise<string> => {
    await change('pauseQueue', { queue, isPaused: !isPaused });
    return isPaused ? `Resumed ${queue}.` : `Paused ${queue}. Running jobs go on.`;
  };
  return (
    <>
      <Title text={queue} above={[['Queues', '#/']]}>
        {loaded.data && <span class="soft">{plural(loaded.data.counts.workers, 'worker')}</span>}
        {isPaused && <Badge tone="warn">paused</Badge>}
        {loaded.data && <Action label={isPaused ? 'Resume' : 'Pause'} needs="operate" run={togglePause} />}
      </Title>
      <Show of={loaded}>
        {(shown) => (
          <div class="queue">
            <Settings of={shown.settings} />
            <Charts of={shown} />
            <div class="jobs">
              <Jobs queue={queue} query={query} counts={shown.counts} />
            </div>
            <div>
              <Schedules queue={queue} />
            </div>
          </div>
        )}
      </Show>
    </>
  );
}

function Settings({ of: { limit, orderBy, keep, deadLetter } }: { of: ShownQueue['settings'] }) {
  const limits = ({ running, rate }: Omit<typeof limit, 'perKey'>): string =>
    [running && `${count(running)} running`, rate && `${count(rate.jobs)} per ${period(rate.perMs)}`]
      .filter(Boolean)
      .join(', ') || 'none';
  const kept = ({ count: jobs, ageMs }: typeof keep.failed): string =>
    `${jobs === null ? 'all' : `up to ${count(jobs)}`}${ageMs === null ? '' : `, for ${period(ageMs)}`}`;
  return (
    <Facts
      of={{
        Limits: limits(limit),
        'Limits per key': limit.perKey ? limits(limit.perKey) : undefined,
        Order: orderBy === 'key' ? 'by key' : undefined,
        'Keeps completed': kept(keep.completed),
        'Keeps failed': kept(keep.failed),
        'Dead letters': deadLetter ?? undefined,
      }}
    />
  );
}

function Charts({ of: { rates, backlog } }: { of: ShownQueue }) {
  const rate = (label: 'completed' | 'failed' | 'retrying', color: 'good' | 'bad' | 'warn') => ({
    label,
    color,
    values: rates.map((sample) => sample[label] ?? null),
  });
  const common = { minWindowS: CHART_WINDOW_S, times: backlog.map(({ time }) => time) };
  return (
    <div class="charts">
      <Chart
        {...common}
        title="Per second"
        times={rates.map(({ time }) => time)}
        series={[rate('completed', 'good'), rate('retrying', 'warn'), rate('failed', 'bad')]}
      />
      <Chart
        {...common}
        title="Backlog"
        series={[{ label: 'waiting', color: 'accent', values: backlog.map(({ waiting }) => waiting) }]}
      />
      <Chart
        {...common}
        title="Waiting time"
        format={duration}
        series={[{ label: 'longest', color: 'warn', values: backlog.map((each) => each.oldestWaitingMs) }]}
      />
    </div>
  );
}

function Schedules({ queue }: { queue: string }) {
  const { data = [] } = useCall('schedules', { queue }, SCHEDULE_POLL_MS);
  if (data.length === 0) return null;
  return (
    <>
      <h2>Schedules</h2>
      <Table label="Schedules" columns={['Schedule', 'Rule', 'Next run', 'Value', 'Actions']}>
        {data.map(({ name, rule, nextAt, value }) => (
          <tr key={name}>
            <th scope="row">{name}</th>
            <td>{typeof rule === 'number' ? `every ${period(rule)}` : <code>{rule}</code>}</td>
            <td>
              {nextAt === undefined ? (
                'never'
              ) : (
                <>
                  {dateTime(nextAt)}{' '}
                  <span class="soft">
                    (<Time of={nextAt} />)
                  </span>
                </>
              )}
            </td>
            <td class="text">
              <Preview of={value} />
            </td>
            <td class="controls">
              <Action
                label="Unschedule"
                needs="administer"
                question={`Remove the schedule “${name}”?`}
                isDestructive
                run={() => change('unschedule', { queue, name }).then(() => `Removed the schedule ${name}.`)}
              >
                <p>
                  The jobs that it has sent stay. An application that sets the schedule when it starts will
                  add it again.
                </p>
              </Action>
            </td>
          </tr>
        ))}
      </Table>
    </>
  );
}
