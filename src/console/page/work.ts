// Shows consumer groups, queues and processes: who works on the records, and how far they are behind.
import type { PageGroup, PageJob, PageJobs, PageProcess, PageQueue, PageState } from '../page-data.ts';
import { actionButton, byId, element, List, type Part, setText } from './dom.ts';
import { count, counted, dateTime, duration } from './format.ts';
import { change, read } from './server.ts';

/** How often the page reloads the failed jobs of an open queue. */
const JOBS_POLL_INTERVAL_MS = 2_000;

export class Work {
  readonly #groups: List<PageGroup>;
  readonly #queues: List<PageQueue>;
  readonly #processes = new List(byId('processes'), processPart);

  constructor(refresh: () => void) {
    this.#groups = new List(byId('groups'), (name) => groupPart(name, refresh));
    this.#queues = new List(byId('queues'), (name) => queuePart(name, refresh));
  }

  update({ groups, queues, processes }: PageState): void {
    byId('no-groups').hidden = groups.length > 0;
    byId('groups').hidden = groups.length === 0;
    this.#groups.update(groups, ({ group }) => group);
    byId('no-queues').hidden = queues.length > 0;
    byId('queues').hidden = queues.length === 0;
    this.#queues.update(queues, ({ name }) => name);
    // One thread may have several connections, so the place in the list is the key.
    this.#processes.update(
      processes.map((process, place) => ({ ...process, place })),
      ({ place }) => String(place),
    );
  }
}

function processPart(): Part<PageProcess & { readonly place: number }> {
  const cells = [element('th', { scope: 'row' }), ...Array.from({ length: 4 }, () => element('td'))];
  return {
    root: element('tbody', {}, element('tr', {}, ...cells)),
    update: ({ program, place, pid, threadId, hostname, version }) => {
      const role = place === 0 ? 'host' : 'connected';
      const texts = [
        program,
        role,
        threadId === 0 ? `${pid}` : `${pid}, thread ${threadId}`,
        hostname,
        version,
      ];
      for (const [n, text] of texts.entries()) setText(cells[n], text);
    },
  };
}

/** Creates a row whose button shows and hides what is below it. */
function openingRow(
  refresh: () => void,
  name: string,
  cells: readonly Element[],
  detail: Element,
): { root: Element; isOpen(): boolean } {
  const button = element('button', { type: 'button', class: 'opener', 'aria-expanded': 'false' }, name);
  const row = element('tr', {}, element('th', { scope: 'row' }, button), ...cells);
  const below = element('td', { colspan: String(cells.length + 1) }, detail);
  const root = element('tbody', {}, row, element('tr', { class: 'detail' }, below));
  button.addEventListener('click', () => {
    button.ariaExpanded = String(root.classList.toggle('open'));
    refresh();
  });
  return { root, isOpen: () => root.classList.contains('open') };
}

function numberCells(n: number): HTMLTableCellElement[] {
  return Array.from({ length: n }, () => element('td', { class: 'number' }));
}

function groupPart(name: string, refresh: () => void): Part<PageGroup> {
  const state = element('td');
  const [members, lag] = numberCells(2);
  const rows = element('tbody');
  const titles = ['Partition', 'Committed', 'Behind'].map((title, n) =>
    element('th', { scope: 'col', ...(n > 0 && { class: 'number' }) }, title),
  );
  const table = element(
    'table',
    {},
    element('thead', { class: 'titles' }, element('tr', {}, ...titles)),
    rows,
  );
  const partitions = new List<PageGroup['partitions'][number]>(rows, () => {
    const where = element('th', { scope: 'row' });
    const [offset, behind] = numberCells(2);
    return {
      root: element('tr', {}, where, offset, behind),
      update: (partition) => {
        setText(where, `${partition.topic}-${partition.partition}`);
        setText(offset, partition.offset === -1 ? 'nothing' : count(partition.offset));
        setText(behind, count(partition.lag));
      },
    };
  });
  const { root, isOpen } = openingRow(refresh, name, [state, members, lag], table);
  return {
    root,
    update: (group) => {
      setText(state, group.state === 'empty' ? 'no members' : group.state);
      setText(members, count(group.members));
      setText(lag, count(group.lag));
      if (isOpen()) partitions.update(group.partitions, ({ topic, partition }) => `${topic}-${partition}`);
    },
  };
}

function queuePart(name: string, refresh: () => void): Part<PageQueue> {
  const [waiting, delayed, running, failed] = numberCells(4);
  const jobs = new FailedJobs(name, refresh);
  const { root, isOpen } = openingRow(refresh, name, [waiting, delayed, running, failed], jobs.root);
  return {
    root,
    update: (queue) => {
      setText(waiting, count(queue.waiting));
      waiting.title = queue.waiting === 0 ? '' : `the oldest for ${duration(queue.oldestWaitingMs)}`;
      setText(delayed, count(queue.delayed));
      setText(running, count(queue.running));
      setText(failed, count(queue.failed));
      failed.classList.toggle('trouble', queue.failed > 0);
      if (isOpen()) void jobs.loadIfOld();
    },
  };
}

/** Shows the failed jobs of a queue, which can be retried or removed. */
class FailedJobs {
  readonly root: HTMLElement;
  readonly #queue: string;
  readonly #refresh: () => void;
  readonly #said = element('p', { class: 'note', role: 'status' }, 'Looking for failed jobs …');
  readonly #all: HTMLElement;
  readonly #jobs: List<PageJob>;
  #loadedAtMs = Number.NEGATIVE_INFINITY;

  constructor(queue: string, refresh: () => void) {
    this.#queue = queue;
    this.#refresh = refresh;
    const list = element('ul', { class: 'jobs' });
    this.#jobs = new List(list, (id) => this.#part(id));
    this.#all = element(
      'div',
      { class: 'acts' },
      actionButton('Retry all', () => this.#change({ action: 'retry' })),
    );
    this.root = element('div', {}, this.#said, this.#all, list);
  }

  async loadIfOld(): Promise<void> {
    if (performance.now() - this.#loadedAtMs > JOBS_POLL_INTERVAL_MS) await this.load();
  }

  async load(): Promise<void> {
    this.#loadedAtMs = performance.now();
    try {
      const { jobs } = await read<PageJobs>('jobs', { queue: this.#queue });
      setText(
        this.#said,
        jobs.length === 0 ? 'No job has failed for good.' : `${counted(jobs.length, 'job')} failed for good.`,
      );
      this.#all.hidden = jobs.length === 0;
      this.#jobs.update(jobs, ({ id }) => id);
    } catch (error) {
      setText(this.#said, (error as Error).message);
    }
  }

  async #change(what: Readonly<Record<string, string>>): Promise<void> {
    await change('jobs', { queue: this.#queue, ...what });
    await this.load();
    this.#refresh();
  }

  #part(id: string): Part<PageJob> {
    const value = element('pre');
    const reason = element('strong');
    const note = element('span', { class: 'note' });
    const acts = element(
      'div',
      { class: 'acts', role: 'group', 'aria-label': `Job ${id}` },
      actionButton('Retry', () => this.#change({ action: 'retry', id })),
      actionButton('Delete', () => this.#change({ action: 'drop', id })),
    );
    return {
      root: element('li', {}, element('div', {}, reason, note, value), acts),
      update: (job) => {
        setText(reason, job.reason || 'No reason is known');
        setText(
          note,
          `job ${id}, sent ${dateTime(job.timestamp)}, tried ${job.attempts === 1 ? 'once' : `${job.attempts} times`}`,
        );
        setText(value, job.value);
      },
    };
  }
}
