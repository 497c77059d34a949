import type { BrokerAction, Moment, PageBroker, PageEvent, PageState } from '../page-data.ts';
import { actionButton, byId, element, List, type Part, setOff, setText } from './dom.ts';
import { counted } from './format.ts';
import { below, marks, Plot, steps } from './plot.ts';
import { change } from './server.ts';

interface Lane {
  readonly broker: PageBroker;
  readonly moments: readonly Moment[];
  readonly events: readonly PageEvent[];
  /** The most partitions that a broker has led lately. */
  readonly most: number;
  readonly nowMs: number;
  /** The past moment to describe in words. Undefined for the present. */
  readonly past: Moment | undefined;
}

/**
 * Each broker is a lane, filled to the share of partitions that it leads. When one fails, the others rise.
 */
export class Brokers {
  readonly #lanes: List<Lane>;

  constructor(refresh: () => void) {
    this.#lanes = new List(byId('brokers'), (id) => lane(Number(id), refresh));
  }

  update(
    { brokers, nowMs }: PageState,
    moments: readonly Moment[],
    events: readonly PageEvent[],
    past: Moment | undefined,
  ): void {
    const most = Math.max(1, ...moments.flatMap(({ leads }) => Object.values(leads)));
    const lanes = brokers.map((broker) => ({ broker, moments, events, most, nowMs, past }));
    this.#lanes.update(lanes, ({ broker }) => String(broker.id));
  }
}

function lane(id: number, refresh: () => void): Part<Lane> {
  const plot = new Plot('down', 'level', 'edge', 'mark');
  const note = element('span', { class: 'note' });
  const root = element(
    'li',
    { class: 'lane' },
    element('div', { class: 'label' }, element('strong', {}, `Broker ${id}`), note),
    element('div', { class: 'plot' }, plot.root),
  );
  const { buttons, update } = faultButtons(id, refresh);
  root.append(buttons);
  return {
    root,
    update: ({ broker, moments, events, most, nowMs, past }) => {
      setText(note, past === undefined ? noteOf(broker) : pastNote(past.leads[id] ?? -1));
      note.title = broker.error || (broker.address ?? '');
      root.classList.toggle('trouble', isInTrouble(broker));
      update(broker);
      const levels = moments.map(({ atMs, leads }) => ({ atMs, level: (leads[id] ?? -1) / most }));
      const level = steps(
        levels.map((point) => ({ ...point, level: Math.max(0, point.level) })),
        nowMs,
      );
      const down = steps(
        levels.map((point) => ({ ...point, level: point.level < 0 ? 1 : 0 })),
        nowMs,
      );
      const times = events.filter((event) => isOutage(event, id)).map(({ atMs }) => atMs);
      plot.draw(below(down), below(level), level, marks(times, nowMs));
    },
  };
}

/** Whether an event takes this broker away. */
function isOutage(event: PageEvent, id: number): boolean {
  if (event.what === 'action') return event.broker === id && /^(kill|stop|pause|isolate)$/.test(event.action);
  return event.what === 'broker' && event.broker === id && /^(failed|fenced|offline)$/.test(event.state);
}

function isInTrouble({ state, isPaused, isIsolated }: PageBroker): boolean {
  return state !== 'running' || isPaused || isIsolated;
}

function pastNote(leads: number): string {
  return leads < 0 ? 'did not run' : `led ${counted(leads, 'partition')}`;
}

const STATES: Readonly<Record<string, string>> = {
  starting: 'starts',
  fenced: 'hangs, others lead',
  offline: 'its disk has failed',
  stopping: 'hands over',
  closing: 'stops',
  closed: 'stopped',
  failed: 'down',
};

function noteOf({ state, isPaused, isIsolated, leads }: PageBroker): string {
  const fault = isPaused ? 'paused' : isIsolated ? 'cut off' : '';
  const stateText = STATES[state] ?? `leads ${counted(leads, 'partition')}`;
  return fault === '' ? stateText : `${fault}, ${state === 'fenced' ? 'others lead' : stateText}`;
}

/** Each place has one button whose meaning follows the state, so that nothing moves under the pointer. */
function faultButtons(
  id: number,
  refresh: () => void,
): { buttons: Element; update(broker: PageBroker): void } {
  const all = [
    { is: isDown, off: ['Kill', 'kill'], on: ['Start', 'start'] },
    { is: () => false, off: ['Stop', 'stop'], on: ['Stop', 'stop'] },
    { is: ({ isPaused }: PageBroker) => isPaused, off: ['Pause', 'pause'], on: ['Resume', 'resume'] },
    {
      is: ({ isIsolated }: PageBroker) => isIsolated,
      off: ['Cut off', 'isolate'],
      on: ['Reconnect', 'heal'],
    },
  ] as const;
  const buttons = all.map(({ off }) => {
    const button = actionButton(off[0], async () => {
      const done = change('broker', { id, action: button.value as BrokerAction });
      // This shows what happens while the change is under way.
      refresh();
      await done;
      refresh();
    });
    return button;
  });
  return {
    buttons: element('div', { class: 'acts', role: 'group', 'aria-label': `Broker ${id}` }, ...buttons),
    update: (broker) => {
      for (const [n, { is, off, on }] of all.entries()) {
        const [label, action] = is(broker) ? on : off;
        setText(buttons[n], label);
        buttons[n].value = action;
      }
      // A thread that has ended can only be started.
      for (const button of buttons.slice(1)) setOff(button, isDown(broker) && button.value !== 'heal');
    },
  };
}

function isDown({ state }: PageBroker): boolean {
  return state === 'failed' || state === 'closed' || state === 'offline';
}
