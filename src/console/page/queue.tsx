import type { QueueRow, QueueSample } from '../calls.ts';
import { Chart } from './chart.tsx';
import { count, dateTime, duration, plural } from './format.ts';
import { STATES } from './job-actions.tsx';
import { Jobs } from './jobs.tsx';
import { Action, Badge, Preview, Show, Table, Time, Title } from './parts.tsx';
import { href, type Query } from './route.ts';
import { change, useCall } from './server.ts';

const SCHEDULE_POLL_MS = 10_000;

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
              <td key={state} class="number">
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
        {({ counts, samples }) => (
          <>
            <Charts samples={samples} />
            <Jobs queue={queue} query={query} counts={counts} />
            <Schedules queue={queue} />
          </>
        )}
      </Show>
    </>
  );
}

function Charts({ samples }: { samples: readonly QueueSample[] }) {
  const times = samples.map(({ time }) => time);
  const of = (field: keyof QueueSample): number[] => samples.map((sample) => sample[field]);
  return (
    <div class="charts">
      <Chart
        title="Per second"
        times={times}
        series={[
          { label: 'completed', color: 'good', values: of('completed') },
          { label: 'failed', color: 'bad', values: of('failed') },
        ]}
      />
      <Chart
        title="Backlog"
        times={times}
        series={[{ label: 'waiting', color: 'accent', values: of('waiting') }]}
      />
      <Chart
        title="Waiting time"
        times={times}
        format={duration}
        series={[{ label: 'longest', color: 'warn', values: of('oldestWaitingMs') }]}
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
            <td>
              <code>{rule}</code>
            </td>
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
            <td>
              <Preview of={value} />
            </td>
            <td>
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
