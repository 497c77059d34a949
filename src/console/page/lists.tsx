// Shared components for the lists of topics, groups and partitions. The server does the filtering and paging.

import type { Paged, PartitionCounts } from '../cluster-calls.ts';
import { count } from './format.ts';
import { Badge, Field, onFields } from './parts.tsx';
import { go, href, type Route } from './route.ts';

export function Filter({ label, path, query }: Route & { label: string }) {
  return (
    <form
      key={query.filter}
      aria-label="Filter"
      onSubmit={onFields(({ filter }) => go(path, { ...query, filter, page: undefined }))}
    >
      <Field label={label} name="filter" type="search" value={query.filter} />
      <button type="submit">Filter</button>
    </form>
  );
}

export function Pager({ of: { page, pages }, path, query }: Route & { of: Paged<unknown> }) {
  if (pages === 1) return null;
  return (
    <p class="actions">
      <span class="soft">
        Page {count(page + 1)} of {count(pages)}
      </span>
      {page > 0 && <a href={href(path, { ...query, page: String(page - 1) })}>Previous page</a>}
      {page + 1 < pages && <a href={href(path, { ...query, page: String(page + 1) })}>Next page</a>}
    </p>
  );
}

export function Health({ of: { leaderless, underReplicated } }: { of: PartitionCounts }) {
  if (leaderless > 0) return <Badge tone="bad">{count(leaderless)} without a leader</Badge>;
  if (underReplicated > 0) return <Badge tone="warn">{count(underReplicated)} under-replicated</Badge>;
  return <Badge tone="good">in sync</Badge>;
}

export const numberOf = (text: string | undefined): number | undefined => (text ? Number(text) : undefined);

/** Converts the local time in a datetime-local input to milliseconds since 1970. */
export const timeOf = (text: string | undefined): number | undefined => (text ? Date.parse(text) : undefined);
