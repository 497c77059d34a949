import type { BrokerAction, PageEvent } from '../page-data.ts';
import { byId, element, List, type Part, setText } from './dom.ts';
import { counted, duration, someOf, time } from './format.ts';

/**
 * Events within this time after another belong to the same story. A broker that hangs is only detected after
 * two seconds.
 */
const SAME_STORY_MS = 5_000;
/** Changes of many partitions within this time are one line. */
const TOGETHER_MS = 250;
const STORIES_SHOWN = 20;
const NAMES_SHOWN = 3;

/**
 * Events that belong together, with times from the first one. The latest story comes first, and each is told
 * from its start.
 */
interface Story {
  readonly startMs: number;
  readonly lines: Line[];
}

interface Line {
  readonly atMs: number;
  readonly kind: string;
  readonly partitions: string[];
  lastMs: number;
}

export class Events {
  readonly #stories = new List<Story>(byId('events'), storyPart);

  update(events: readonly PageEvent[]): void {
    const stories = storiesOf(events);
    byId('no-events').hidden = stories.length > 0;
    this.#stories.update(stories.reverse().slice(0, STORIES_SHOWN), ({ startMs }) => String(startMs));
  }
}

function storiesOf(events: readonly PageEvent[]): Story[] {
  const stories: Story[] = [];
  let lastMs = Number.NEGATIVE_INFINITY;
  for (const event of events) {
    const kind = kindOf(event);
    const isNew = event.atMs - lastMs > SAME_STORY_MS;
    if (isNew || (event.what === 'action' && event.atMs > (stories.at(-1)?.startMs ?? 0)))
      stories.push({ startMs: event.atMs, lines: [] });
    lastMs = event.atMs;
    const lines = stories[stories.length - 1].lines;
    const name = 'topic' in event ? [`${event.topic}-${event.partition}`] : [];
    const same = lines.find((line) => line.kind === kind && event.atMs - line.lastMs < TOGETHER_MS);
    if (same === undefined) {
      lines.push({ atMs: event.atMs, kind, partitions: name, lastMs: event.atMs });
    } else {
      same.partitions.push(...name);
      same.lastMs = event.atMs;
    }
  }
  return stories;
}

const ACTIONS: Readonly<Record<BrokerAction, string>> = {
  kill: 'You killed broker #',
  stop: 'You stopped broker #',
  start: 'You started broker #',
  pause: 'You paused broker #',
  resume: 'You let broker # go on',
  isolate: 'You cut off broker #',
  heal: 'You reconnected all brokers',
};

const STATES: Readonly<Record<string, string>> = {
  starting: 'Broker # starts',
  running: 'Broker # runs',
  fenced: 'Broker # sends no heartbeat',
  offline: 'The disk of broker # has failed',
  stopping: 'Broker # hands over its partitions',
  closing: 'Broker # stops',
  closed: 'Broker # has stopped',
  failed: 'Broker # is down',
  removed: 'Broker # was removed',
};

/** Returns what grouped events have in common: their message, with '@' in place of the partitions. */
function kindOf(event: PageEvent): string {
  switch (event.what) {
    case 'action':
      return ACTIONS[event.action].replace('#', String(event.broker));
    case 'broker':
      return (STATES[event.state] ?? `Broker # is ${event.state}`).replace('#', String(event.broker));
    case 'leader':
      return event.leader === -1 ? 'No leader for @' : `Broker ${event.leader} leads @`;
    case 'isr': {
      const { left, joined } = event;
      const brokers = (ids: readonly number[]): string =>
        `${ids.length === 1 ? 'Broker' : 'Brokers'} ${someOf(ids.map(String), 9)}`;
      return left.length > 0 ? `${brokers(left)} out of sync in @` : `${brokers(joined)} in sync again in @`;
    }
  }
}

function storyPart(): Part<Story> {
  const root = element('li');
  const lines = new List<Line & { readonly startMs: number }>(root, () => {
    const when = element('time');
    const what = element('span');
    return {
      root: element('div', {}, when, what),
      update: ({ atMs, startMs, kind, partitions }) => {
        setText(when, atMs === startMs ? time(atMs) : `+ ${duration(atMs - startMs)}`);
        setText(
          what,
          kind.replace('@', () => partitionsText(partitions)),
        );
      },
    };
  });
  return {
    root,
    update: ({ startMs, lines: told }) =>
      lines.update(
        told.map((line) => ({ ...line, startMs })),
        ({ atMs, kind }) => `${atMs} ${kind}`,
      ),
  };
}

function partitionsText(names: readonly string[]): string {
  return names.length > NAMES_SHOWN + 1 ? counted(names.length, 'partition') : someOf(names, NAMES_SHOWN);
}
