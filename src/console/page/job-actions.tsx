import type { JobAction, JobChoice, JobState, ShownStep } from '../calls.ts';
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

interface ActionText {
  readonly label: string;
  /** The start of the success message, such as "Retried" in "Retried 3 jobs." */
  readonly done: string;
  /** The states of the jobs that allow the action. */
  readonly states: readonly JobState[];
  /** The warning in the confirmation dialog. Setting it marks the action as destructive. */
  readonly warning?: string;
}

const ACTIONS: Readonly<Record<JobAction, ActionText>> = {
  retry: { label: 'Retry', done: 'Retried', states: ['failed', 'cancelled', 'completed'] },
  promote: { label: 'Run now', done: 'Ended the wait of', states: ['delayed', 'suspended'] },
  cancel: {
    label: 'Cancel',
    done: 'Cancelled',
    states: ['waiting', 'delayed', 'running', 'suspended'],
    warning: 'Running handlers are aborted, and children are cancelled too.',
  },
  remove: {
    label: 'Remove',
    done: 'Removed',
    states: STATES.filter((state) => state !== 'running'),
    warning: 'This deletes values, results and errors, and cannot be undone.',
  },
};

export function StateBadge({ of }: { of: JobState }) {
  return <Badge tone={TONES[of]}>{of}</Badge>;
}

/**
 * The buttons for the actions that jobs in `state` allow. `what` describes the chosen jobs in the confirmation dialog,
 * such as "this job". `steps` is passed only for a single job.
 */
export function JobActions(props: {
  choice: JobChoice;
  state: JobState;
  what: string;
  steps?: readonly ShownStep[];
  onDone?: () => void;
}) {
  const { choice, state, what, steps, onDone } = props;
  const isMany = !('id' in choice);
  const which = 'ids' in choice ? 'selected' : 'all';
  const signal = steps?.find((step) => step.type === 'waitFor' && step.state === 'waiting')?.name;
  return (
    <>
      {(isMany ? state === 'suspended' : ACTIONS.cancel.states.includes(state)) && (
        <Action
          label={isMany ? `Signal ${which}` : 'Signal'}
          needs="operate"
          question={`Send a signal to ${what}?`}
          run={async ({ name, json }) => {
            const sent = await change('signalJobs', { ...choice, name, json });
            onDone?.();
            return sent === 0
              ? 'No signal was sent, because there was one of this name.'
              : `Signalled ${plural(sent, 'job')}.`;
          }}
        >
          <Field label="Name" name="name" value={signal} required />
          <Field label="Body, as JSON" name="json" type="area" required />
          <p>
            The job's code decides what the body means. Only the first signal of a name counts, so it cannot
            be corrected.
          </p>
        </Action>
      )}
      {(Object.keys(ACTIONS) as JobAction[]).map((action) => {
        const { label, done, states } = ACTIONS[action];
        const warning = ACTIONS[action].warning ?? warningOf(action, state, steps);
        const [verb, ...rest] = label.split(' ');
        return (
          states.includes(state) && (
            // The key includes the state, so that an open dialog closes when the job's state changes.
            <Action
              key={`${action} ${state}`}
              label={isMany ? [verb, which, ...rest].join(' ') : action === 'cancel' ? 'Cancel job' : label}
              needs="operate"
              question={isMany || warning ? `${[verb, what, ...rest].join(' ')}?` : undefined}
              isDestructive={'warning' in ACTIONS[action]}
              run={async () => {
                const changed = await change('changeJobs', { ...choice, action });
                onDone?.();
                return `${done} ${plural(changed, 'job')}.`;
              }}
            >
              {warning && <p>{warning}</p>}
            </Action>
          )
        );
      })}
    </>
  );
}

function warningOf(
  action: JobAction,
  state: JobState,
  steps: readonly ShownStep[] | undefined,
): string | undefined {
  if (action === 'retry') {
    if (steps?.some((step) => step.state === 'failed'))
      return 'If a failed step has ended the job, it is tried again. Failures that the handler has caught stay.';
    return state === 'completed' ? 'The handler runs again. Steps that are stored do not.' : undefined;
  }
  if (state !== 'suspended') return undefined;
  if (steps === undefined)
    return 'For each job, the next sleep ends, or the next wait for a signal times out as if none had come.';
  const [next] = steps
    .filter((step) => step.state === 'waiting' && step.times.due !== undefined)
    .sort((one, other) => Number(one.times.due) - Number(other.times.due));
  if (next === undefined) return 'The job has no sleep and no timeout, so this changes nothing.';
  if (next.type === 'step') return `This starts the next attempt of the step “${next.name}”.`;
  return next.type === 'sleep'
    ? `This ends the sleep “${next.name}”.`
    : `The wait “${next.name}” times out, as if no signal had come. To let it succeed, send the signal.`;
}
