import type { JobAction, JobChoice, JobState } from '../calls.ts';
import { plural } from './format.ts';
import { Action, Badge, Field } from './parts.tsx';
import { change } from './server.ts';

const TONES = {
  waiting: 'plain',
  delayed: 'plain',
  running: 'busy',
  suspended: 'warn',
  completed: 'good',
  failed: 'bad',
  cancelled: 'plain',
} as const;
export const STATES = Object.keys(TONES) as JobState[];

/** The label of each action, what it has done, the states that allow it, and what the user must know before. */
const ACTIONS: Readonly<
  Record<JobAction, readonly [label: string, done: string, states: readonly JobState[], warning?: string]>
> = {
  retry: ['Retry', 'Retried', ['failed', 'cancelled', 'completed']],
  promote: ['Run now', 'Ended the wait of', ['delayed', 'suspended']],
  cancel: [
    'Cancel',
    'Cancelled',
    ['waiting', 'delayed', 'running', 'suspended'],
    'Running handlers are aborted, and children are cancelled too.',
  ],
  remove: [
    'Remove',
    'Removed',
    STATES.filter((state) => state !== 'running'),
    'This deletes values, results and errors, and cannot be undone.',
  ],
};

export function StateBadge({ of }: { of: JobState }) {
  return <Badge tone={TONES[of]}>{of}</Badge>;
}

/** The actions for the jobs of a state. `what` names them in a question, and `signal` is what they wait for. */
export function JobActions(props: {
  choice: JobChoice;
  state: JobState;
  what: string;
  signal?: string | undefined;
}) {
  const { choice, state, what, signal } = props;
  const isMany = 'filter' in choice;
  const all = isMany ? ' all' : '';
  // Only a single job that has failed or is delayed needs no question, because it was meant to run anyway.
  const asks = isMany || state === 'completed' || state === 'suspended';
  return (
    <>
      {(isMany ? state === 'suspended' : ACTIONS.cancel[2].includes(state)) && (
        <Action
          label={`Signal${all}`}
          needs="operate"
          question={`Send a signal to ${what}?`}
          run={async ({ name, json }) => {
            const sent = await change('signalJobs', { ...choice, name, json });
            return sent === 0
              ? 'No signal was sent. A job takes only one of each name.'
              : `Signalled ${plural(sent, 'job')}.`;
          }}
        >
          <Field label="Name" name="name" value={signal} required />
          <Field label="Body, as JSON" name="json" value="null" type="area" required />
        </Action>
      )}
      {Object.entries(ACTIONS).map(
        ([action, [label, done, states, warning]]) =>
          states.includes(state) && (
            <Action
              key={action}
              label={isMany ? label.replace(/^\w+/, '$& all') : label === 'Cancel' ? 'Cancel job' : label}
              needs="operate"
              question={
                asks || warning
                  ? `${label.replace(' now', '')} ${what}${action === 'promote' ? ' now' : ''}?`
                  : undefined
              }
              isDestructive={warning !== undefined}
              run={async () =>
                `${done} ${plural(await change('changeJobs', { ...choice, action: action as JobAction }), 'job')}.`
              }
            >
              {warning && <p>{warning}</p>}
              {action === 'promote' && state === 'suspended' && (
                <p>This ends the next sleep or timeout early.</p>
              )}
            </Action>
          ),
      )}
    </>
  );
}
