import type { PagePartition, PageState, PageTopic } from '../page-data.ts';
import { byId, element, List, type Part, setText } from './dom.ts';
import { bytes, count, counted } from './format.ts';
import { Records } from './records.ts';

/** A longer list of leaders would say nothing at a glance. */
const LEADERS_SHOWN = 48;

/**
 * The table of topics. One of them can be open. The address of the page names it, so that it is open again
 * after a reload.
 */
export class Topics {
  readonly #rows: List<PageTopic>;
  readonly #refresh: () => void;
  readonly #detail: TopicDetail;

  constructor(refresh: () => void) {
    this.#refresh = refresh;
    this.#detail = new TopicDetail();
    this.#rows = new List(byId('topics'), (name) => this.#row(name));
    addEventListener('hashchange', refresh);
  }

  /** The name of the open topic. */
  get open(): string | undefined {
    return /^#topic=([\w.-]+)$/.exec(location.hash)?.[1];
  }

  update({ topics, partitions }: PageState): void {
    const own = topics.filter(({ kind }) => kind !== 'internal');
    byId('first-steps').hidden = own.length > 0;
    byId('topics-section').hidden = topics.length === 0;
    this.#rows.update(
      [...topics].sort((a, b) => rank(a) - rank(b) || (a.name < b.name ? -1 : 1)),
      ({ name }) => name,
    );
    const { open } = this;
    if (topics.some(({ name }) => name === open)) this.#detail.update(partitions);
  }

  #row(name: string): Part<PageTopic> {
    const button = element('button', { type: 'button', class: 'opener' }, name);
    const kind = element('span', { class: 'note' });
    const leaders = element('td', { class: 'leaders' });
    const cells = new List<{ leader: number; n: number }>(leaders, () => leaderPart());
    const offsets = element('td', { class: 'number offsets-there' });
    const rate = element('td', { class: 'number' });
    const volume = element('td', { class: 'number wide' });
    const row = element(
      'tr',
      { class: 'topic' },
      element('th', { scope: 'row' }, button, kind),
      leaders,
      offsets,
      rate,
      volume,
    );
    const detail = element('td', { colspan: '5' });
    const root = element('tbody', {}, row, element('tr', { class: 'detail' }, detail));
    button.addEventListener('click', () => {
      history.replaceState(null, '', this.open === name ? ' ' : `#topic=${name}`);
      this.#refresh();
    });
    return {
      root,
      update: (topic) => {
        const isOpen = this.open === name;
        button.ariaExpanded = String(isOpen);
        root.classList.toggle('open', isOpen);
        if (isOpen && detail.firstChild === null) detail.append(this.#detail.show(name));
        setText(kind, topic.kind === 'topic' ? '' : topic.kind);
        const shown = topic.leaders.slice(0, LEADERS_SHOWN).map((leader, n) => ({ leader, n }));
        cells.update(shown, ({ n }) => String(n));
        leaders.dataset.more =
          topic.leaders.length > LEADERS_SHOWN ? `of ${count(topic.leaders.length)}` : '';
        setText(offsets, count(topic.offsets));
        setText(rate, `${count(topic.recordsPerSecond)}/s`);
        setText(volume, `${bytes(topic.bytesPerSecond)}/s`);
      },
    };
  }
}

/** Puts internal topics last, because they interest few people. Queues have a table of their own. */
function rank({ kind }: PageTopic): number {
  return kind === 'internal' ? 1 : 0;
}

/** Shows the number of the broker that leads a partition. */
function leaderPart(): Part<{ leader: number; n: number }> {
  const root = element('span');
  return {
    root,
    update: ({ leader, n }) => {
      setText(root, leader === 0 ? '–' : String(Math.abs(leader)));
      root.className = leader === 0 ? 'lost' : leader < 0 ? 'reduced' : '';
      const leaderText = leader === 0 ? 'has no leader' : `is led by broker ${Math.abs(leader)}`;
      const title = `Partition ${n} ${leaderText}${leader < 0 ? ', and replicas are out of sync' : ''}`;
      if (root.title !== title) root.title = title;
    },
  };
}

/** Shows the partitions and the records of the open topic. */
class TopicDetail {
  readonly #root: HTMLElement;
  readonly #partitions: List<PagePartition>;
  readonly #records = new Records();

  constructor() {
    const rows = element('tbody');
    this.#partitions = new List(rows, partitionPart);
    const titles = ['Partition', 'Leader', 'Replicas', 'First offset', 'Next offset'];
    const head = titles.map((title, n) =>
      element('th', { scope: 'col', ...(n > 2 && { class: 'number' }) }, title),
    );
    const table = element(
      'table',
      {},
      element('thead', { class: 'titles' }, element('tr', {}, ...head)),
      rows,
    );
    this.#root = element('div', {}, element('div', { class: 'scroll' }, table), this.#records.root);
  }

  /** Returns the elements. Only one topic at a time has them. */
  show(topic: string): HTMLElement {
    this.#records.show(topic);
    return this.#root;
  }

  update(partitions: readonly PagePartition[]): void {
    this.#partitions.update(partitions, ({ id }) => String(id));
    this.#records.update(partitions);
  }
}

function partitionPart(id: string): Part<PagePartition> {
  const leader = element('td');
  const replicas = element('td', { class: 'leaders' });
  const first = element('td', { class: 'number' });
  const next = element('td', { class: 'number' });
  const cells = new List<PagePartition['replicas'][number]>(replicas, replicaPart);
  return {
    root: element('tr', {}, element('th', { scope: 'row' }, id), leader, replicas, first, next),
    update: (partition) => {
      setText(leader, partition.leader === -1 ? partition.error || 'none' : `broker ${partition.leader}`);
      leader.classList.toggle('trouble', partition.leader === -1);
      cells.update(partition.replicas, ({ broker }) => String(broker));
      setText(first, partition.firstOffset === -1 ? '' : count(partition.firstOffset));
      setText(next, partition.nextOffset === -1 ? '' : count(partition.nextOffset));
    },
  };
}

function replicaPart(broker: string): Part<PagePartition['replicas'][number]> {
  const root = element('span');
  return {
    root,
    update: ({ isInSync, isJoining, lag }) => {
      root.className = isInSync || isJoining ? '' : 'reduced';
      const behind = lag === 0 ? 'out of sync' : `${counted(lag, 'record')} behind`;
      const missing = isJoining ? `copies ${counted(lag, 'record')}` : behind;
      setText(root, isInSync ? broker : `${broker} ${missing}`);
    },
  };
}
