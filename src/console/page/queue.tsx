import type { JobRow, JobState, QueueCounts, QueueRow, QueueSample } from '../calls.ts';
import { Chart } from './chart.tsx';
import { count, dateTime, duration, plural } from './format.ts';
import { JobActions, STATES, StateBadge } from './job-actions.tsx';
import { Action, Badge, Field, onFields, Preview, Show, Table, Time, Title } from './parts.tsx';
import { go, href, type Query } from './route.ts';
import { change, useCall } from './server.ts';

/** A search by name or key may have to look at every job of a queue. */
const SEARCH_POLL_MS = 15_000;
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

function Jobs({ queue, query, counts }: { queue: string; query: Query; counts: QueueCounts }) {
  const { name, key, after } = query;
  const path = ['queues', queue];
  const state = STATES.find((each) => each === query.state);
  const filter = { state, name, key };
  const isSearch = (name ?? key) !== undefined;
  const loaded = useCall('jobs', { queue, filter, after }, isSearch ? SEARCH_POLL_MS : undefined);
  const matching = [name && `the name “${name}”`, key && `the key “${key}”`].filter(Boolean).join(' and ');
  const total = (each: JobState | undefined): number =>
    each ? counts[each] : STATES.reduce((sum, one) => sum + counts[one], 0);
  return (
    <>
      <h2>Jobs</h2>
      <nav class="tabs" aria-label="States">
        {[undefined, ...STATES].map((each) => (
          <a
            key={each}
            href={href(path, { state: each, name, key })}
            aria-current={each === state ? 'page' : undefined}
          >
            {each ?? 'all'}{' '}
            <b class={each === 'failed' && counts.failed > 0 ? 'bad' : undefined}>{count(total(each))}</b>
          </a>
        ))}
      </nav>
      <div class="toolbar">
        <form
          key={matching}
          aria-label="Find jobs"
          onSubmit={onFields(({ id, ...rest }) => (id ? go([...path, id]) : go(path, { state, ...rest })))}
        >
          <Field label="Exact id" name="id" type="search" />
          <Field label="Name" name="name" type="search" value={name} />
          <Field label="Key" name="key" type="search" value={key} />
          <button type="submit">Find</button>
        </form>
        <div class="actions">
          {state && counts[state] > 0 && (
            <JobActions
              key={state}
              choice={{ queue, filter }}
              state={state}
              what={
                isSearch
                  ? `all ${state} jobs with ${matching}`
                  : `all ${state} jobs (now ${count(counts[state])})`
              }
            />
          )}
        </div>
      </div>
      <Show of={loaded}>
        {({ jobs, hasMore }) => (
          <>
            {jobs.length > 0 ? (
              <JobTable queue={queue} jobs={jobs} />
            ) : (
              <p class="empty">
                There are no {after && 'more '}
                {state} jobs{isSearch && ` with ${matching}`}.
              </p>
            )}
            <p class="actions">
              {after && <a href={href(path, filter)}>First page</a>}
              {hasMore && <a href={href(path, { ...filter, after: jobs.at(-1)?.cursor })}>Next page</a>}
            </p>
          </>
        )}
      </Show>
    </>
  );
}

function JobTable({ queue, jobs }: { queue: string; jobs: readonly JobRow[] }) {
  const [hasNames, hasKeys] = [jobs.some(({ name }) => name), jobs.some(({ key }) => key)];
  const columns = [
    'Id',
    'State',
    'When',
    hasNames && 'Name',
    hasKeys && 'Key',
    '#Attempts',
    'Value',
    'Details',
  ];
  return (
    <Table label="Jobs" columns={columns.filter((title) => title !== false)}>
      {jobs.map(({ id, state, times, name, key, attempts, maxAttempts, value, note }) => (
        <tr key={id}>
          <th scope="row">
            <a href={href(['queues', queue, id])}>{id}</a>
          </th>
          <td>
            <StateBadge of={state} />
          </td>
          <td>
            <Time of={times.finished ?? times.due ?? times.started ?? times.sent} />
          </td>
          {hasNames && <td>{name}</td>}
          {hasKeys && <td>{key}</td>}
          <td class="number">
            {attempts} of {maxAttempts}
          </td>
          <td>
            <Preview of={value} />
          </td>
          <td>
            <span class={state === 'failed' ? 'bad' : undefined} title={note}>
              {note}
            </span>
          </td>
        </tr>
      ))}
    </Table>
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
