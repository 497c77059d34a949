// Shows the jobs of a queue: a table of failure causes, and the job list with its filters.

import { useContext, useState } from 'preact/hooks';
import { hasRole } from '../../cluster/http-roles.ts';
import type { JobFilter, JobRow, JobState, QueueCounts } from '../calls.ts';
import { count, plural } from './format.ts';
import { JobActions, STATES, StateBadge } from './job-actions.tsx';
import { Action, Field, onFields, Preview, Shell, Show, Table, Time } from './parts.tsx';
import { go, href, type Query } from './route.ts';
import { change, useCall } from './server.ts';

/** A search by name, key or cause is polled less often, because it may have to read many jobs. */
const SEARCH_POLL_MS = 15_000;
/** On a narrow screen, page.css turns each row into a much taller card, so a page lists fewer jobs. */
const NARROW = matchMedia('(width < 60rem)');
const CARDS_PER_PAGE = 20;

const inWords = ({ name, key, cause }: JobFilter): string =>
  [name && `the name “${name}”`, key && `the key “${key}”`, cause && `the cause “${cause}”`]
    .filter(Boolean)
    .join(' and ');

function Causes({ queue, filter }: { queue: string; filter: JobFilter }) {
  const loaded = useCall('causes', { queue, filter }, SEARCH_POLL_MS);
  return (
    <>
      <h2>Failed jobs by cause</h2>
      <Show of={loaded}>
        {({ causes, searched, isPartial }) => {
          const others = causes.reduce((rest, cause) => rest - cause.count, searched);
          if (searched === 0) return <p class="empty">No failed job matches.</p>;
          return (
            <>
              <Table label="Causes" columns={['Root cause', '#Jobs', 'Latest', 'Actions']}>
                {causes.map(({ pattern, text, count: jobs, lastTime }) => {
                  const group = { ...filter, state: 'failed', cause: pattern } as const;
                  const retry = () => change('changeJobs', { queue, filter: group, action: 'retry' });
                  return (
                    <tr key={pattern}>
                      <th scope="row" class="text">
                        <a href={href(['queues', queue], group)}>{text}</a>
                      </th>
                      <td class="number">
                        {isPartial && 'at least '}
                        {count(jobs)}
                      </td>
                      <td>{lastTime && <Time of={lastTime} />}</td>
                      <td class="controls">
                        <Action
                          label="Retry"
                          needs="operate"
                          question={`Retry all failed jobs with ${inWords(group)}?`}
                          run={async () => `Retried ${plural(await retry(), 'job')}.`}
                        />
                      </td>
                    </tr>
                  );
                })}
              </Table>
              <p class="soft note">
                Counted <Time of={loaded.loadedAt as number} />.{' '}
                {others > 0 && `Other causes: ${plural(others, 'job')}. `}
                {isPartial &&
                  `Only the newest ${count(searched)} failed jobs are counted. A retry also reaches the older ones.`}
              </p>
            </>
          );
        }}
      </Show>
    </>
  );
}

export function Jobs({ queue, query, counts }: { queue: string; query: Query; counts: QueueCounts }) {
  const { name, key, after } = query;
  const path = ['queues', queue];
  const state = STATES.find((each) => each === query.state);
  const filter = { state, name, key, cause: state === 'failed' ? query.cause : undefined };
  const matching = inWords(filter);
  const isSearch = matching !== '';
  const limit = NARROW.matches ? CARDS_PER_PAGE : undefined;
  const loaded = useCall('jobs', { queue, filter, after, limit }, isSearch ? SEARCH_POLL_MS : undefined);
  // Selected jobs stay selected on the next page of the list, but not under another filter.
  const view = href(path, filter);
  const [selection, setSelection] = useState({ view, jobs: [] as readonly JobRow[] });
  const selected = selection.view === view ? selection.jobs : [];
  const ids = selected.map(({ id }) => id);
  const select = (jobs: readonly JobRow[]): void => setSelection({ view, jobs });
  const maySelect = hasRole(useContext(Shell).overview.role, 'operate') && state !== undefined;
  const total = (each: JobState | undefined): number =>
    each ? counts[each] : STATES.reduce((sum, one) => sum + counts[one], 0);
  return (
    <>
      {counts.failed > 0 && (state ?? 'failed') === 'failed' && (
        <Causes queue={queue} filter={{ name, key }} />
      )}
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
          onSubmit={onFields(({ id, ...rest }) =>
            id ? go([...path, id]) : go(path, { ...filter, ...rest }),
          )}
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
              choice={ids.length > 0 ? { queue, ids, state } : { queue, filter }}
              state={state}
              what={
                ids.length > 0
                  ? plural(ids.length, 'selected job')
                  : `all ${state} jobs ${isSearch ? `with ${matching}` : `(now ${count(counts[state])})`}`
              }
              onDone={() => select([])}
            />
          )}
        </div>
      </div>
      {filter.cause && (
        <p class="note">
          Only jobs with the cause “{filter.cause}”.{' '}
          <a href={href(path, { state, name, key })}>Show all causes</a>
        </p>
      )}
      <Show of={loaded}>
        {({ jobs, next }) => (
          <>
            {jobs.length > 0 ? (
              <JobTable
                queue={queue}
                jobs={jobs}
                selected={ids}
                toggle={maySelect && ((id) => select(toggled(selected, id, jobs)))}
              />
            ) : (
              <p class="empty">
                There are no {after && 'more '}
                {state} jobs{isSearch && ` with ${matching}`}
                {next && ' on this page'}.
              </p>
            )}
            <p class="actions">
              {after && <a href={href(path, filter)}>First page</a>}
              {next && <a href={href(path, { ...filter, after: next })}>Next page</a>}
            </p>
          </>
        )}
      </Show>
    </>
  );
}

/**
 * Adds a job of this page to the selection, or removes it. The server changes jobs in the order of the selection, so
 * the oldest come first, whatever the order of the clicks was.
 */
function toggled(selected: readonly JobRow[], id: string, page: readonly JobRow[]): JobRow[] {
  const has = (jobs: readonly JobRow[], wanted: string): boolean => jobs.some((job) => job.id === wanted);
  if (has(selected, id)) return selected.filter((job) => job.id !== id);
  const here = page.filter((job) => job.id === id || has(selected, job.id));
  const elsewhere = selected.filter((job) => !has(page, job.id));
  if (here[0].times.finished === undefined) return [...elsewhere, ...here];
  // Finished jobs are listed newest first. Reversing orders the jobs of one millisecond, and sorting orders the pages.
  return [...here.reverse(), ...elsewhere].sort(
    (one, other) => (one.times.finished ?? 0) - (other.times.finished ?? 0),
  );
}

function JobTable(props: {
  queue: string;
  jobs: readonly JobRow[];
  selected: readonly string[];
  toggle: ((id: string) => void) | false;
}) {
  const { queue, jobs, selected, toggle } = props;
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
          <th scope="row" class="id">
            {toggle && (
              <label>
                <input
                  type="checkbox"
                  aria-label={`Select ${id}`}
                  checked={selected.includes(id)}
                  onChange={() => toggle(id)}
                />
              </label>
            )}
            <a class="name" href={href(['queues', queue, id])}>
              {id}
            </a>
          </th>
          <td>
            <StateBadge of={state} />
          </td>
          <td>
            <Time of={times.finished ?? times.due ?? times.started ?? times.sent} />
          </td>
          {hasNames && <td>{name && <span class="name">{name}</span>}</td>}
          {hasKeys && <td>{key && <span class="name">{key}</span>}</td>}
          <td class="number">
            {attempts} of {maxAttempts}
          </td>
          <td class="text">
            <Preview of={value} />
          </td>
          <td class={state === 'failed' ? 'text bad' : 'text'}>{note}</td>
        </tr>
      ))}
    </Table>
  );
}
