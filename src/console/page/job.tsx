import { useContext, useState } from 'preact/hooks';
import type { JobLink, JobState, ShownAttempt, ShownError, ShownJob, ShownStep, Wait } from '../calls.ts';
import { count, dateTime, duration } from './format.ts';
import { JobActions, StateBadge } from './job-actions.tsx';
import { Action, Badge, Facts, Field, Preview, Shell, Show, Table, Time, Title, Value } from './parts.tsx';
import { go, href } from './route.ts';
import { change, useCall } from './server.ts';

const STEPS_PER_PAGE = 200;
const STEP_TONES = { waiting: 'warn', completed: 'good', failed: 'bad', abandoned: 'plain' } as const;
const WAITS: Readonly<Record<Wait, string>> = {
  pause: 'Its queue is paused.',
  'no worker': 'Its queue has no workers.',
  orderBy: 'An earlier job of its key has not finished.',
  'limit.running': 'Its queue has reached its limit of running jobs.',
  'limit.rate': 'Its queue has reached its rate limit.',
  'limit.perKey.running': 'Its key has reached its limit of running jobs.',
  'limit.perKey.rate': 'Its key has reached its rate limit.',
  'free worker': 'No worker is free for it.',
  unknown: 'No worker is free for it, or its queue has reached a limit.',
};

export function JobView({ queue, id }: JobLink) {
  const loaded = useCall('job', { queue, id });
  const job = loaded.data;
  const sendAgain = async (state: JobState, json: string): Promise<string> => {
    go(['queues', queue, await change('sendAgain', { queue, id, state, cursor: job?.cursor, json })]);
    return 'Sent a new job.';
  };
  return (
    <>
      <Title
        text={`Job ${id}`}
        above={[
          ['Queues', '#/'],
          [queue, href(['queues', queue])],
        ]}
      >
        {job && (
          <JobActions
            choice={{
              queue,
              id,
              state: job.state,
              cursor: job.times.finished === undefined ? undefined : job.cursor,
            }}
            state={job.state}
            what="this job"
            steps={job.steps}
          />
        )}
        {job?.times.finished !== undefined &&
          job.value.type === 'json' &&
          !job.isRedacted &&
          job.value.fullBytes === undefined && (
            <Action
              key={job.state}
              label="Edit and send again"
              needs="operate"
              question="Send a new job with this value?"
              run={({ json }) => sendAgain(job.state, json)}
            >
              <Field label="Value, as JSON" name="json" value={job.value.text} type="area" required />
              {job.steps.length > 0 && (
                <p class="notice warn">
                  The new job starts from the beginning, so “{job.steps[0].name}” and all other steps run
                  again. To go on after them, retry this job.
                </p>
              )}
              <p class="soft">
                The new job gets the name, the key and the options of this one, which stays as it is.
              </p>
            </Action>
          )}
      </Title>
      <Show of={loaded}>
        {(found) =>
          found === null ? (
            <p class="empty">There is no such job. It was never sent, was removed, or is no longer kept.</p>
          ) : (
            <Details queue={queue} job={found} />
          )
        }
      </Show>
    </>
  );
}

function Details({ queue, job }: { queue: string; job: ShownJob }) {
  const { state, name, key, priority, stalls, parent, times, errors, steps, signals } = job;
  const { waitsFor, behind, worker, origin } = job;
  const time = (of: number | undefined) => (of === undefined ? undefined : dateTime(of));
  const values = Object.entries({ Value: job.value, Progress: job.progress, Result: job.result });
  return (
    <>
      <Facts
        of={{
          State: <StateBadge of={state} />,
          'Why it waits': waitsFor && WAITS[waitsFor],
          Behind: behind && <LinkTo job={{ queue, id: behind }} />,
          Worker: worker && (worker.name ? `${worker.name}, in ${worker.process}` : worker.process),
          'Dead letter of': origin && <LinkTo job={origin} />,
          Name: name,
          Key: key,
          Parent: parent && <LinkTo job={parent} />,
          Attempts: `${job.attempts} of ${job.maxAttempts}`,
          Stalls: stalls || undefined,
          Priority: priority || undefined,
          Sent: time(times.sent),
          Due: time(times.due),
          'Last start': time(times.started),
          Finished: time(times.finished),
        }}
      />
      {steps.length > 0 && <Steps steps={steps} />}
      <Errors title="Errors" of={errors} />
      {origin && <Errors title={`Errors in ${origin.queue}`} of={origin.errors} />}
      <div class="columns">
        {values.map(
          ([title, value]) =>
            value && (
              <div key={title}>
                <h2>{title}</h2>
                <Value of={value} />
              </div>
            ),
        )}
      </div>
      {signals.length > 0 && (
        <>
          <h2>Signals</h2>
          <Table label="Signals" columns={['Signal', 'When', 'Body']}>
            {signals.slice(-STEPS_PER_PAGE).map((signal) => (
              <tr key={signal.name}>
                <th scope="row">{signal.name}</th>
                <td>
                  <Time of={signal.time} />
                </td>
                <td class="text">
                  <Preview of={signal.body} />
                </td>
              </tr>
            ))}
          </Table>
        </>
      )}
    </>
  );
}

function Errors({ title, of: errors }: { title: string; of: readonly ShownAttempt[] }) {
  return (
    <>
      {errors.length > 0 && <h2>{title}</h2>}
      {errors.toReversed().map((error, index) => (
        <details key={`${error.time} ${error.attempt}`} class="card" open={index === 0}>
          <summary>
            Attempt {error.attempt}
            {error.step !== undefined && `, in the step “${error.step}”`}, <Time of={error.time} />:{' '}
            <span class="bad">{error.summary}</span>
          </summary>
          <pre>{stackOf(error)}</pre>
        </details>
      ))}
    </>
  );
}

function Steps({ steps }: { steps: readonly ShownStep[] }) {
  const [shown, setShown] = useState(STEPS_PER_PAGE);
  const endOf = ({ times, state }: ShownStep): number =>
    times.finished ?? (state === 'waiting' ? Math.max(Date.now(), times.started) : times.started);
  const first = steps[0].times.started;
  const spanMs = Math.max(1, ...steps.map((step) => endOf(step) - first));
  return (
    <>
      <h2>Steps</h2>
      <Table label="Steps" columns={['Step', 'Type', 'State', 'Timeline', '#Duration', 'Details']}>
        {steps.slice(0, shown).map((step) => {
          const { name, type, state, times, result, error, child, attempts = 0 } = step;
          const isTimedOut = type === 'waitFor' && state === 'completed' && result === undefined;
          const ms = endOf(step) - times.started;
          return (
            <tr key={name}>
              <th scope="row">{name}</th>
              <td>
                <code>{type}</code>
              </td>
              <td>
                {isTimedOut ? (
                  <Badge tone="plain">timed out</Badge>
                ) : (
                  <Badge tone={STEP_TONES[state]}>{state}</Badge>
                )}
              </td>
              <td class="lane" title={`Started ${dateTime(times.started)}`}>
                <div>
                  <span
                    class={STEP_TONES[state]}
                    style={{
                      left: `${(100 * (times.started - first)) / spanMs}%`,
                      width: `${(100 * ms) / spanMs}%`,
                    }}
                  />
                </div>
              </td>
              <td class="number">{state !== 'abandoned' && duration(ms)}</td>
              <td class="text">
                {child && <LinkTo job={child} />} {result && <Preview of={result} />}
                {error && (
                  <span class="bad" title={error.message}>
                    {((child && error.cause) || error).message}
                  </span>
                )}
                {state === 'waiting' && times.due !== undefined && (
                  <div>
                    {type === 'step' ? `Attempt ${attempts + 1}` : type === 'sleep' ? 'Ends' : 'Times out'}{' '}
                    <Time of={times.due} />
                  </div>
                )}
              </td>
            </tr>
          );
        })}
      </Table>
      {steps.length > shown && (
        <button type="button" onClick={() => setShown(shown + STEPS_PER_PAGE)}>
          Show more of {count(steps.length)} steps
        </button>
      )}
    </>
  );
}

/** A link to a job, or plain text if this console does not show the job's queue. */
function LinkTo({ job: { queue, id } }: { job: JobLink }) {
  const isShown = useContext(Shell).overview.queues.some(({ name }) => name === queue);
  return isShown ? (
    <a href={href(['queues', queue, id])}>
      {queue} / {id}
    </a>
  ) : (
    <span>
      {queue} / {id}
    </span>
  );
}

function stackOf({ name, message, code, stack = '', cause, errors = [] }: ShownError): string {
  // A stack normally includes the message. Add the message if it was changed later, or if there is no stack.
  const text = stack !== '' && stack.includes(message) ? stack : `${name}: ${message}\n${stack}`.trimEnd();
  const causes = errors.concat(cause ?? []).map((each) => `\nCaused by ${stackOf(each)}`);
  return `${text}${code ? `\n    code: ${code}` : ''}${causes.join('')}`;
}
