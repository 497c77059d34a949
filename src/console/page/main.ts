// The web console: asks the server about once a second what has changed, and shows it.
import type { Moment, PageEvent, PageState } from '../page-data.ts';
import { byId, setText } from './dom.ts';
import { Events } from './events.ts';
import { count, counted } from './format.ts';
import { read } from './server.ts';
import { Timeline } from './timeline.ts';
import { Topics } from './topics.ts';
import { Work } from './work.ts';

const POLL_MS = 1_000;
const MOMENTS_KEPT = 300;
const EVENTS_KEPT = 500;
/** Commands use this address by default. */
const BOOTSTRAP_DEFAULT = '127.0.0.1:9092';

const timeline = new Timeline(refresh);
const events = new Events();
const topics = new Topics(refresh);
const work = new Work(refresh);

let page = '';
let run = '';
let last = 0;
let moments: Moment[] = [];
let happened: PageEvent[] = [];
let respondedAt = performance.now();
let timer: number | undefined;
let isPolling = false;
/** Whether something has changed during a request, whose response may not show it. */
let isStale = false;

async function poll(): Promise<void> {
  isPolling = true;
  isStale = false;
  const state = await read<PageState>('state', { run, after: last, topic: topics.open }).catch(showSilence);
  isPolling = false;
  // A hidden page asks for nothing.
  if (!document.hidden) timer = setTimeout(poll, isStale ? 0 : POLL_MS);
  if (state !== undefined) show(state);
}

function refresh(): void {
  isStale = true;
  if (isPolling) return;
  clearTimeout(timer);
  void poll();
}

function show(state: PageState): void {
  if (page !== '' && state.page !== page) location.reload();
  page = state.page;
  if (state.run !== run) [moments, happened] = [[], []];
  run = state.run;
  last = state.last;
  moments = [...moments, ...state.moments].slice(-MOMENTS_KEPT);
  happened = [...happened, ...state.events].slice(-EVENTS_KEPT);
  respondedAt = performance.now();
  setText(byId('connection'), '');
  showSummary(state);
  showAddresses(state);
  timeline.update(state, moments, happened);
  events.update(happened);
  topics.update(state);
  work.update(state);
}

function showSummary({ topics: all, hasQuorum }: PageState): void {
  const leaders = all.flatMap(({ leaders }) => leaders);
  const lost = leaders.filter((leader) => leader === 0).length;
  const reduced = leaders.filter((leader) => leader < 0).length;
  const summary = byId('summary');
  summary.classList.toggle('trouble', lost + reduced > 0 || !hasQuorum);
  const are = (n: number, one: string, many: string): string =>
    `${counted(n, 'partition')} ${n === 1 ? one : many}`;
  if (!hasQuorum) setText(summary, 'Too few brokers run to choose leaders. Start another one.');
  else if (lost > 0) setText(summary, `${are(lost, 'has', 'have')} no leader.`);
  else if (reduced > 0) setText(summary, `${are(reduced, 'lacks', 'lack')} a replica.`);
  else if (leaders.length === 0) setText(summary, 'Ready for the first topic.');
  else
    setText(
      summary,
      leaders.length === 1
        ? 'The partition is in sync.'
        : `All ${count(leaders.length)} partitions are in sync.`,
    );
}

function showAddresses({ addresses }: PageState): void {
  setText(byId('addresses'), addresses.join(', '));
  byId('clients').hidden = addresses.length === 0;
  byId('remote').hidden = addresses.length === 0;
  byId('in-process').hidden = addresses.length > 0;
  const option = addresses[0] === BOOTSTRAP_DEFAULT ? '' : ` --bootstrap ${addresses[0]}`;
  for (const place of document.querySelectorAll('.bootstrap')) setText(place, option);
}

function showSilence({ name, message }: Error): void {
  const seconds = Math.round((performance.now() - respondedAt) / 1_000);
  // The browser's own messages about connections differ, and say less.
  const reason = name === 'TypeError' || name === 'TimeoutError' ? 'The cluster does not respond.' : message;
  setText(byId('connection'), `${reason} Last news ${seconds} s ago; trying again.`);
}

document.addEventListener('visibilitychange', () => {
  if (!document.hidden) refresh();
});
void poll();
