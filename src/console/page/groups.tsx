import { useContext, useLayoutEffect, useState } from 'preact/hooks';
import { hasRole } from '../../cluster/http-roles.ts';
import type { CallError } from '../calls.ts';
import type { GroupRow, Reset, ShownGroup } from '../cluster-calls.ts';
import { count, plural } from './format.ts';
import { Filter, Pager } from './lists.tsx';
import {
  Action,
  Badge,
  Facts,
  Field,
  type Fields,
  onFields,
  Shell,
  Show,
  Table,
  Time,
  Title,
} from './parts.tsx';
import { href, type Query, type Route } from './route.ts';
import { type Calls, change, type Loaded, useCall } from './server.ts';

/** The positions to which a group can be reset. Each entry is [label, label of its input, type of its input]. */
const TARGETS: Readonly<Record<string, readonly [string, string?, ('number' | 'datetime-local')?]>> = {
  earliest: ['The first record'],
  latest: ['The end'],
  time: ['A time', 'Time', 'datetime-local'],
  offset: ['An offset', 'Offset', 'number'],
  shiftBy: ['A shift', 'Records (+ or −)', 'number'],
};

export function GroupsView({ path: [group], query }: Route) {
  return group === undefined ? <GroupList query={query} /> : <GroupView group={group} query={query} />;
}

function GroupList({ query }: { query: Query }) {
  const { filter, page } = query;
  const loaded = useCall('groups', { filter, page });
  return (
    <>
      <Title text="Consumer groups" />
      <div class="toolbar">
        <Filter label="Name" path={['groups']} query={query} />
      </div>
      <Show of={loaded}>
        {({ rows }) =>
          rows.length > 0 ? (
            <GroupTable of={rows} />
          ) : (
            <p class="empty">There are no {filter && 'such '}groups.</p>
          )
        }
      </Show>
      {loaded.data && <Pager of={loaded.data} path={['groups']} query={query} />}
    </>
  );
}

const stateOf = ({ state }: GroupRow) => (
  <Badge tone={state === 'stable' ? 'good' : state === 'empty' ? 'plain' : 'busy'}>{state}</Badge>
);

const lagOf = ({ lag, hasCommitted }: GroupRow) => (
  <>
    {hasCommitted === false && <Badge tone="warn">nothing committed</Badge>}{' '}
    {lag === undefined ? 'unknown' : (hasCommitted || lag > 0) && count(lag)}
  </>
);

export function GroupTable({ of }: { of: readonly GroupRow[] }) {
  return (
    <Table label="Groups" columns={['Group', 'State', 'Topics', '#Members', '#Lag']}>
      {of.map((row) => (
        <tr key={row.group}>
          <th scope="row">
            <a href={href(['groups', row.group])}>{row.group}</a>
          </th>
          <td>{stateOf(row)}</td>
          <td>{row.topics?.join(', ')}</td>
          <td class="number">{row.members ?? '?'}</td>
          <td class="number">{lagOf(row)}</td>
        </tr>
      ))}
    </Table>
  );
}

function GroupView({ group, query }: { group: string; query: Query }) {
  const loaded = useCall('group', { group, page: query.page });
  const { role } = useContext(Shell).overview;
  return (
    <>
      <Title text={group} above={[['Groups', '#/groups']]} />
      <Show of={loaded}>
        {(shown) => (
          <>
            <Facts
              of={{
                State: stateOf(shown),
                Members: shown.members,
                Lag: lagOf(shown),
                Measured: <Time of={shown.time} />,
              }}
            />
            <h2>Lag by partition</h2>
            {shown.partitions.rows.some(({ offset }) => offset < 0) && (
              <p class="soft note">
                Where nothing is committed, the lag counts from the first record, where a consumer starts by
                default.
              </p>
            )}
            <Table label="Lag" columns={['Partition', 'Consumer', '#Committed offset', '#Lag']}>
              {shown.partitions.rows.map(({ topic, partition, clientId, offset, lag }) => (
                <tr key={`${topic} ${partition}`}>
                  <th scope="row">
                    <a href={href(['topics', topic], { partition: String(partition) })}>
                      {topic}-{partition}
                    </a>
                  </th>
                  <td>{clientId ?? <span class="soft">none</span>}</td>
                  <td class="number">{offset < 0 ? 'none' : count(offset)}</td>
                  <td class="number">{lag < 0 ? 'unknown' : count(lag)}</td>
                </tr>
              ))}
            </Table>
            <Pager of={shown.partitions} path={['groups', group]} query={query} />
            {shown.clients.length > 0 && (
              <>
                <h2>Members</h2>
                <Table label="Members" columns={['Member', 'Client', '#Partitions']}>
                  {shown.clients.map(({ memberId, clientId, partitions }) => (
                    <tr key={memberId}>
                      <th scope="row">{memberId}</th>
                      <td>{clientId}</td>
                      <td class="number">{count(partitions)}</td>
                    </tr>
                  ))}
                </Table>
              </>
            )}
            {hasRole(role, 'administer') && <ResetForm of={shown} />}
          </>
        )}
      </Show>
    </>
  );
}

function ResetForm({ of: { group, topics = [], state } }: { of: ShownGroup }) {
  const [target, setTarget] = useState('earliest');
  const [preview, setPreview] = useState<Loaded<Calls['resetGroup'][1] & { reset: Reset }>>();
  // Discard the preview when the group's state changes, because consumers commit new offsets when they close.
  useLayoutEffect(() => setPreview(undefined), [state]);
  const [, label, type = 'number'] = TARGETS[target];
  const load = async ({ topic, value }: Fields): Promise<void> => {
    const given = {
      time: { time: Date.parse(value) },
      offset: Number(value),
      shiftBy: { shiftBy: Number(value) },
    };
    const reset = { group, topic: topic || undefined, to: given[target as 'time'] ?? target };
    setPreview({});
    const result = change('resetGroup', { ...reset, dryRun: true });
    setPreview(
      await result.then(
        (data) => ({ data: { ...data, reset } }),
        (error: CallError) => ({ error }),
      ),
    );
  };
  const apply = async (reset: Reset): Promise<string> => {
    const { total } = await change('resetGroup', { ...reset, dryRun: false });
    setPreview(undefined);
    return `Reset the offsets of ${plural(total, 'partition')}.`;
  };
  return (
    <>
      <h2>Reset offsets</h2>
      <div class="toolbar search">
        <form aria-label="Reset offsets" onSubmit={onFields(load)} onInput={() => setPreview(undefined)}>
          <div class="field">
            <label for="reset-topic">Topic</label>
            <select id="reset-topic" name="topic">
              <option value="">All of the group</option>
              {topics.map((topic) => (
                <option key={topic}>{topic}</option>
              ))}
            </select>
          </div>
          <div class="field">
            <label for="reset-target">Resume at</label>
            <select id="reset-target" onInput={({ currentTarget }) => setTarget(currentTarget.value)}>
              {Object.entries(TARGETS).map(([name, [text]]) => (
                <option key={name} value={name}>
                  {text}
                </option>
              ))}
            </select>
          </div>
          {label && <Field key={label} label={label} name="value" type={type} required />}
          <button type="submit">Preview</button>
        </form>
      </div>
      {preview && (
        <Show of={preview}>
          {({ rows, total, repeated, skipped, uncommitted, reset }) => {
            const others =
              uncommitted > 0 ? `, not counting ${plural(uncommitted, 'partition')} without an offset` : '';
            const effect = `The group will read ${plural(repeated, 'record')} again and skip ${count(skipped)}${others}.`;
            return (
              <>
                <div class="actions note">
                  {effect} {total > rows.length && `These are ${rows.length} of ${count(total)} partitions.`}
                  {state === 'empty' ? (
                    <Action
                      label="Reset"
                      needs="administer"
                      question={`Reset the offsets of ${group}?`}
                      isDestructive
                      run={() => apply(reset)}
                    >
                      <p>
                        {effect}{' '}
                        {reset.to === 'latest' && 'It also skips what has arrived since the preview.'} Its
                        present offsets are not kept.
                      </p>
                    </Action>
                  ) : (
                    <strong>Close its consumers first: they would overwrite the new offsets.</strong>
                  )}
                </div>
                <Table label="Preview" columns={['Partition', '#Offset now', '#After the reset']}>
                  {rows.map(({ topic, partition, previous, offset }) => (
                    <tr key={`${topic} ${partition}`}>
                      <th scope="row">
                        {topic}-{partition}
                      </th>
                      <td class="number">{previous < 0 ? 'none' : count(previous)}</td>
                      <td class="number">{count(offset)}</td>
                    </tr>
                  ))}
                </Table>
              </>
            );
          }}
        </Show>
      )}
    </>
  );
}
