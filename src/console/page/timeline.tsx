import type { ShownHistory, TimelineEvent } from '../cluster-calls.ts';
import { dateTime, duration, plural, timeOfDay } from './format.ts';
import { Table, Time } from './parts.tsx';

const [MIN_WINDOW_MS, MAX_WINDOW_MS] = [60_000, 300_000];
const LISTED_EVENTS = 50;
/** How each type of event is shown. `name` appears in the legend, and `phrase` in "Broker 1 <phrase> 3 partitions". */
const MARKS = {
  elected: { mark: '◆', tone: 'busy', name: 'elected', phrase: 'was elected leader of' },
  leaderless: { mark: '✕', tone: 'bad', name: 'no leader', phrase: 'left no leader for' },
  left: { mark: '▼', tone: 'warn', name: 'left the ISR', phrase: 'left the ISR of' },
  joined: { mark: '▲', tone: 'good', name: 'joined the ISR', phrase: 'joined the ISR of' },
};
const LEGEND = [
  { mark: '▬', tone: 'good', name: 'running' },
  { mark: '▬', tone: 'bad', name: 'down' },
  ...Object.values(MARKS),
];

export const stateName = (state: string): string => (state === 'closed' ? 'stopped' : state);

export const stateTone = (state: string) =>
  state === 'running' ? 'good' : state.endsWith('ing') ? 'warn' : 'bad';

/**
 * Returns the color of a state on the timeline. 'starting' is drawn as down: no event marks the beginning of a start,
 * so the broker seems to have been starting for its whole outage.
 */
const bandTone = (state: string) => (state === 'starting' ? 'bad' : stateTone(state));

function textOf(event: TimelineEvent): string {
  if (event.type === 'broker')
    return `Broker ${event.broker} ${event.state === 'failed' ? 'has' : 'is'} ${stateName(event.state)}`;
  return `Broker ${event.broker} ${MARKS[event.type].phrase} ${event.count === 1 ? event.first : plural(event.count, 'partition')}`;
}

/**
 * Draws a lane for each broker, with colored bands for its states and marks for changes of its partitions. A table
 * below lists the same events as text.
 */
export function Timeline({ of: { now, since, events, brokers, comparedEveryMs } }: { of: ShownHistory }) {
  const recent = events.filter(({ time }) => now - time < MAX_WINDOW_MS);
  const windowMs = Math.max(MIN_WINDOW_MS, 1.1 * (now - (recent.at(-1)?.time ?? now)));
  const ago = (time: number): string => `${(100 * Math.min(now - time, windowMs)) / windowMs}%`;
  return (
    <>
      <h2>Timeline</h2>
      <div class="card timeline" aria-hidden="true">
        {brokers.map(({ id, state }) => {
          const own = recent.filter(({ broker }) => broker === id);
          return [
            <b key={id}>Broker {id}</b>,
            <div key={`lane ${id}`} class="track">
              <i class={bandTone(state)} />
              {/* Every band starts at the left edge. Bands of earlier states are drawn on top of later ones. */}
              {own.map(
                (event, index) =>
                  event.type === 'broker' && (
                    <i key={index} class={bandTone(event.previous)} style={{ right: ago(event.time) }} />
                  ),
              )}
              <i class="unknown" style={{ right: ago(since) }} />
              {own.map(
                (event, index) =>
                  event.type !== 'broker' && (
                    <span
                      key={index}
                      class={`${event.type} ${MARKS[event.type].tone}`}
                      style={{ right: ago(event.time) }}
                      title={textOf(event)}
                      data-mark={MARKS[event.type].mark}
                    />
                  ),
              )}
            </div>,
          ];
        })}
        <div class="axis soft">
          {[1, 0.5, 0].map((part) => (
            <span key={part}>{timeOfDay(now - part * windowMs)}</span>
          ))}
        </div>
        <div class="marks">
          {LEGEND.map(({ mark, tone, name }) => (
            <span key={name} class={tone} data-mark={mark}>
              {name}
            </span>
          ))}
        </div>
      </div>
      {events.length > 0 && (
        <div class="events">
          <Table label="Events" columns={['When', 'Event']}>
            {events.slice(0, LISTED_EVENTS).map((event, index) => (
              <tr key={index}>
                <td>
                  {dateTime(event.time)}{' '}
                  <span class="soft">
                    <Time of={event.time} />
                  </span>
                </td>
                <td class="text">
                  <span
                    class={event.type === 'broker' ? stateTone(event.state) : MARKS[event.type].tone}
                    data-mark={event.type === 'broker' ? '▬' : MARKS[event.type].mark}
                  />
                  {textOf(event)}
                </td>
              </tr>
            ))}
          </Table>
        </div>
      )}
      <p class="soft note">
        {events.length === 0 && 'There have been no elections and no changes of an ISR or a broker. '}
        {comparedEveryMs &&
          `This console looks for changes every ${duration(comparedEveryMs)} while a page is open, and misses all others.`}
      </p>
    </>
  );
}
