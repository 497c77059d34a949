import { useEffect, useRef, useState } from 'preact/hooks';
import type { CallError, Shown } from '../calls.ts';
import { type FoundRecords, MERGED_PARTITIONS, type RecordQuery, type TopicRow } from '../cluster-calls.ts';
import { compact, count, dateTime, plural } from './format.ts';
import { Filter, Health, numberOf, Pager, timeOf } from './lists.tsx';
import { Action, Facts, Field, type Fields, onFields, Preview, Show, Table, Title, Value } from './parts.tsx';
import { Partitions } from './replication.tsx';
import { go, href, type Query, type Route } from './route.ts';
import { change, type Loaded, read, useCall } from './server.ts';

const FOLLOW_MS = 1_000;
const MAX_FOLLOWED_RECORDS = 200;
const ABOVE = ['Topics', '#/topics'] as const;

export function TopicsView({ path: [topic, partition, offset], query }: Route) {
  if (topic === undefined) return <TopicList query={query} />;
  if (offset === undefined) return <TopicView topic={topic} query={query} />;
  return <RecordView topic={topic} partition={Number(partition)} offset={Number(offset)} />;
}

function TopicList({ query }: { query: Query }) {
  const { filter, page, internal } = query;
  const loaded = useCall('topics', { filter, page, internal: !!internal });
  return (
    <>
      <Title text="Topics" />
      <div class="toolbar">
        <Filter label="Name" path={['topics']} query={query} />
        <a href={href(['topics'], { filter, internal: internal ? '' : '1' })}>
          {internal ? 'Hide' : 'Show'} internal topics
        </a>
      </div>
      <Show of={loaded}>
        {({ rows }) =>
          rows.length > 0 ? (
            <TopicTable of={rows} />
          ) : (
            <p class="empty">There are no {filter && 'such '}topics.</p>
          )
        }
      </Show>
      {loaded.data && <Pager of={loaded.data} path={['topics']} query={query} />}
    </>
  );
}

export function TopicTable({ of }: { of: readonly TopicRow[] }) {
  return (
    <Table label="Topics" columns={['Topic', '#Partitions', '#Records', '#Per second', 'Replicas']}>
      {of.map((row) => (
        <tr key={row.name}>
          <th scope="row">
            <a href={href(['topics', row.name])}>{row.name}</a>
          </th>
          <td class="number">{count(row.partitions)}</td>
          <td class="number">{row.leaderless > 0 ? '?' : count(row.records)}</td>
          <td class="number">{compact(row.perSecond)}</td>
          <td>
            <Health of={row} />
          </td>
        </tr>
      ))}
    </Table>
  );
}

function TopicView({ topic, query }: { topic: string; query: Query }) {
  const loaded = useCall('topic', { topic });
  // Incrementing this starts the search again.
  const [searches, setSearches] = useState(0);
  const path = ['topics', topic];
  const { key, text, partition, since, until, follow } = query;
  const fields = { key, text, partition, since, until };
  const search = {
    topic,
    key,
    text,
    partition: numberOf(partition),
    since: timeOf(since),
    until: timeOf(until),
  };
  const produce = async (given: Fields): Promise<string> => {
    const { partition, offset } = await change('produce', {
      topic,
      key: given.key || undefined,
      value: given.value,
      partition: numberOf(given.partition),
      headers: [...given.headers.matchAll(/^(.+?)(?:: ?(.*))?$/gm)].map(([, name, value = '']) => [
        name,
        value,
      ]),
    });
    if (!follow) setSearches(searches + 1);
    return `Wrote offset ${offset} of partition ${partition}.`;
  };
  // useCall() keeps its last result after an error. If the topic was deleted, hide that result and the records.
  const row = loaded.error?.code === 'UNKNOWN_TOPIC_OR_PARTITION' ? undefined : loaded.data;
  return (
    <>
      <Title text={topic} above={[ABOVE]}>
        {row?.kind === 'topic' && (
          <Action label="Produce" needs="operate" question={`Produce a record to ${topic}`} run={produce}>
            <Field label="Key (optional)" name="key" />
            <Field label="Value" name="value" type="area" />
            <Field label="Headers (one per line, as name: text)" name="headers" type="area" />
            <Field label="Partition (optional)" name="partition" type="number" />
          </Action>
        )}
      </Title>
      <Show of={loaded}>
        {() =>
          row && (
            <>
              <Facts
                of={{
                  Partitions: count(row.partitions),
                  Records: row.leaderless > 0 ? '?' : count(row.records),
                  'Per second': compact(row.perSecond),
                  Replicas: <Health of={row} />,
                }}
              />
              <h2>Records</h2>
              <div class="toolbar search">
                <form
                  key={JSON.stringify(fields)}
                  aria-label="Search records"
                  onSubmit={onFields((given) => {
                    setSearches(searches + 1);
                    go(path, given);
                  })}
                >
                  <Field label="Key" name="key" type="search" value={key} />
                  <Field label="Text" name="text" type="search" value={text} />
                  <Field label="Partition" name="partition" type="number" value={partition} />
                  <Field label="Since" name="since" type="datetime-local" value={since} />
                  <Field label="Before" name="until" type="datetime-local" value={until} />
                  <button type="submit">Search</button>
                </form>
                <button
                  type="button"
                  onClick={() => go(path, { ...fields, until: '', follow: follow ? '' : '1' })}
                >
                  {follow ? 'Stop following' : 'Follow live'}
                </button>
              </div>
              {follow && !partition && row.partitions > MERGED_PARTITIONS && (
                <p class="notice">
                  Only the first {MERGED_PARTITIONS} partitions are followed. Search for a partition to follow
                  another.
                </p>
              )}
              <Records key={searches + JSON.stringify(search)} search={search} isFollowing={!!follow} />
              <h2>Partitions</h2>
              <Partitions of={{ topic }} path={path} query={query} />
            </>
          )
        }
      </Show>
    </>
  );
}

function Records({ search, isFollowing }: { search: RecordQuery; isFollowing: boolean }) {
  const [loaded, setLoaded] = useState<Loaded<FoundRecords & { hasGaps?: boolean }>>({});
  const isBusy = useRef(false);
  const load = async (direction?: 'older' | 'newer'): Promise<void> => {
    if (isBusy.current) return;
    isBusy.current = true;
    const { data } = loaded;
    const result = await read('records', {
      ...search,
      ...(direction && { [direction]: data?.[direction] }),
    }).then(
      (found) => ({ data: data && direction ? joined(data, found, direction) : found }),
      (error: CallError) => ({ ...loaded, error }),
    );
    isBusy.current = false;
    setLoaded(result);
  };
  useEffect(() => void load(), []);
  useEffect(() => {
    const poll = () => document.hidden || load(loaded.data && 'newer');
    const timer = isFollowing || (loaded.error && !loaded.data) ? setInterval(poll, FOLLOW_MS) : undefined;
    return () => clearInterval(timer);
  }, [loaded, isFollowing]);
  return (
    <Show of={loaded}>
      {({ records, searched, remaining, leaderless, older, hasGaps }) => (
        <>
          <p class="actions searched" role={isFollowing ? undefined : 'status'}>
            <span class="soft">
              {count(records.length)} shown of {plural(searched, 'record')} searched, the newest first.{' '}
              {older ? `Up to ${count(remaining)} more to search.` : !hasGaps && 'There are no others.'}{' '}
              {hasGaps && 'More have arrived than fit here, so some are left out.'}{' '}
              {leaderless > 0 && `This leaves out ${plural(leaderless, 'partition')} without a leader.`}
            </span>
            {older && (
              <button type="button" onClick={() => load('older')}>
                Search further
              </button>
            )}
          </p>
          {records.length === 0 ? (
            <p class="empty">No records were found{older && ' so far'}.</p>
          ) : (
            <div class="records">
              <Table label="Records" columns={['Partition / offset', 'Time', 'Key', 'Value']}>
                {records.map(({ partition, offset, timestamp, key, value }) => (
                  <tr key={`${partition} ${offset}`}>
                    <th scope="row">
                      <a href={href(['topics', search.topic, String(partition), String(offset)])}>
                        {partition} / {offset}
                      </a>
                    </th>
                    <td>{dateTime(timestamp)}</td>
                    <td>{key && <Preview of={key} />}</td>
                    <td class="text">{value ? <Preview of={value} /> : NULL}</td>
                  </tr>
                ))}
              </Table>
            </div>
          )}
        </>
      )}
    </Show>
  );
}

function joined(
  before: FoundRecords & { hasGaps?: boolean },
  found: FoundRecords,
  direction: 'older' | 'newer',
) {
  const both = { ...before, searched: before.searched + found.searched, leaderless: found.leaderless };
  const { older, newer, remaining } = found;
  if (direction === 'older')
    return { ...both, older, remaining, records: [...before.records, ...found.records] };
  const records = [...found.records, ...before.records];
  const limit = Math.max(MAX_FOLLOWED_RECORDS, before.records.length);
  const hasGaps = before.hasGaps || remaining > 0 || records.length > limit;
  return { ...both, newer, hasGaps, records: records.slice(0, limit) };
}

const NULL = <span class="soft">null</span>;

function RecordView(place: { topic: string; partition: number; offset: number }) {
  const { topic, partition, offset } = place;
  const loaded = useCall('record', place, Number.POSITIVE_INFINITY);
  const whole = (value: Shown | null) => (value ? <Value of={value} /> : <p>{NULL}</p>);
  return (
    <>
      <Title
        text={`Offset ${offset} of partition ${partition}`}
        above={[ABOVE, [topic, href(['topics', topic])]]}
      />
      <Show of={loaded}>
        {(record) =>
          record === null ? (
            <p class="empty">There is no such record. Retention or compaction may have removed it.</p>
          ) : (
            <>
              <Facts of={{ Time: dateTime(record.timestamp), Timestamp: record.timestamp }} />
              <h2>Key</h2>
              {whole(record.key)}
              <h2>Value</h2>
              {whole(record.value)}
              {record.headers.map(([name, value], index) => (
                <div key={index}>
                  <h2>Header {name}</h2>
                  {whole(value)}
                </div>
              ))}
            </>
          )
        }
      </Show>
    </>
  );
}
