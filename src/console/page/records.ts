import type { PageBytes, PagePartition, PageRecord, PageRecords } from '../page-data.ts';
import { actionButton, element, List, type Part, setOff, setText } from './dom.ts';
import { bytes, count, dateTime } from './format.ts';
import { read } from './server.ts';

const PAGE_RECORDS = 20;

/** Shows records of a topic: the latest, or those from an offset or a time on. */
export class Records {
  readonly root: HTMLElement;
  readonly #partition = element('select', { 'aria-label': 'Partition' });
  readonly #from = element('select', { 'aria-label': 'Which records' });
  readonly #offset = element('input', { type: 'number', min: '0', value: '0', 'aria-label': 'First offset' });
  readonly #time = element('input', {
    type: 'datetime-local',
    step: '1',
    'aria-label': 'Time of the first record',
  });
  readonly #older = actionButton('Older', () => this.#page(-1));
  readonly #newer = actionButton('Newer', () => this.#page(1));
  readonly #said = element('p', { class: 'note', role: 'status' });
  readonly #titles: HTMLElement;
  readonly #list = element('div');
  readonly #records = new List<PageRecord>(this.#list, recordPart);
  #topic = '';
  #shown: readonly PageRecord[] = [];

  constructor() {
    const options = { latest: 'Latest records', offset: 'From offset', time: 'From time' };
    for (const [value, label] of Object.entries(options))
      this.#from.append(element('option', { value }, label));
    const form = element('form', { class: 'query' }, this.#partition, this.#from, this.#offset, this.#time);
    form.append(element('button', {}, 'Show'), this.#older, this.#newer);
    form.addEventListener('submit', (event) => {
      event.preventDefault();
      void this.#load();
    });
    form.addEventListener('change', () => this.#arrange());
    const titles = ['Offset', 'Time', 'Key', 'Value'].map((title) => element('span', {}, title));
    this.#titles = element('div', { class: 'titles note' }, ...titles);
    this.root = element('div', { class: 'records' }, form, this.#said, this.#titles, this.#list);
  }

  show(topic: string): void {
    this.#topic = topic;
    this.#partition.replaceChildren(element('option', { value: '' }, 'All partitions'));
    this.#from.value = 'latest';
    this.#records.update([], keyOf);
    this.#arrange();
    void this.#load();
  }

  update(partitions: readonly PagePartition[]): void {
    // The last response may have been about another topic.
    this.#partition.length = Math.min(this.#partition.length, partitions.length + 1);
    for (let n = this.#partition.length - 1; n < partitions.length; n++)
      this.#partition.append(element('option', { value: String(n) }, `Partition ${n}`));
  }

  /** Shows the fields that belong to the chosen start. An offset needs a single partition. */
  #arrange(): void {
    if (this.#from.value === 'offset' && this.#partition.value === '') this.#partition.value = '0';
    this.#offset.hidden = this.#from.value !== 'offset';
    this.#time.hidden = this.#from.value !== 'time';
    if (this.#time.value === '') this.#time.value = anHourAgo();
    this.#steer();
  }

  #steer(): void {
    const isOne = this.#partition.value !== '' && this.#shown.length > 0;
    setOff(this.#older, !isOne || this.#shown[0].offset === 0);
    setOff(this.#newer, !isOne);
  }

  async #page(direction: 1 | -1): Promise<void> {
    const edge =
      direction === 1 ? (this.#shown.at(-1)?.offset ?? 0) + 1 : this.#shown[0].offset - PAGE_RECORDS;
    this.#from.value = 'offset';
    this.#offset.value = String(Math.max(0, edge));
    this.#arrange();
    await this.#load();
  }

  async #load(): Promise<void> {
    const topic = this.#topic;
    const from = this.#from.value;
    try {
      const { records, nextOffset } = await read<PageRecords>('records', {
        topic,
        partition: this.#partition.value || undefined,
        offset: from === 'offset' ? this.#offset.value : undefined,
        timestamp: from === 'time' ? new Date(this.#time.value || 0).getTime() : undefined,
        count: PAGE_RECORDS,
      });
      if (topic !== this.#topic) return;
      this.#shown = records;
      this.#records.update(records, keyOf);
      const end =
        from === 'offset'
          ? `No records from there on: the next one gets offset ${count(nextOffset)}.`
          : 'No records.';
      setText(this.#said, records.length === 0 ? end : '');
      this.#titles.hidden = records.length === 0;
    } catch (error) {
      setText(this.#said, (error as Error).message);
    }
    this.#steer();
  }
}

/** Returns the time in local time, as the field has it. */
function anHourAgo(): string {
  const now = new Date();
  return new Date(now.getTime() - 3_600_000 - now.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

function keyOf({ partition, offset }: PageRecord): string {
  return `${partition}-${offset}`;
}

function recordPart(): Part<PageRecord> {
  const root = element('details');
  let isBuilt = false;
  return {
    root,
    // A record never changes, so there is nothing to update.
    update: (record) => {
      if (isBuilt) return;
      isBuilt = true;
      const { partition, offset, timestamp, key, value } = record;
      root.append(
        element(
          'summary',
          {},
          element('span', { class: 'number' }, `${partition}-${offset}`),
          element('time', {}, dateTime(timestamp)),
          element('span', { class: 'key' }, textOf(key)),
          element('span', { class: 'value' }, textOf(value).slice(0, 300)),
        ),
      );
      root.addEventListener('toggle', () => root.append(...whole(record)), { once: true });
    },
  };
}

function textOf(content: PageBytes): string {
  return content === null ? '' : content.text;
}

/** Shows everything about a record, with JSON in readable lines. */
function whole({ key, value, headers }: PageRecord): Node[] {
  const fields = [['key', key] as const, ...headers, ['value', value] as const];
  const list = element('dl');
  for (const [name, content] of fields) {
    if (content === null && name === 'key') continue;
    list.append(
      element('dt', {}, name),
      element('dd', {}, element('pre', {}, readable(content)), ...remark(content)),
    );
  }
  return [list];
}

function readable(content: PageBytes): string {
  if (content === null) return 'null';
  try {
    const parsed: unknown = JSON.parse(content.text);
    return typeof parsed === 'object' ? JSON.stringify(parsed, null, 2) : content.text;
  } catch {
    return content.text;
  }
}

function remark(content: PageBytes): Node[] {
  if (content === null) return [];
  const { size, isBinary, text } = content;
  const shown = isBinary ? text.length / 2 : new TextEncoder().encode(text).length;
  if (shown >= size && !isBinary) return [];
  const part = shown < size ? `the first ${bytes(shown)} of ${bytes(size)}` : bytes(size);
  return [element('p', { class: 'note' }, isBinary ? `Hexadecimal, ${part}` : part)];
}
