import type { ComponentChildren, FunctionComponent } from 'preact';
import { BrokerBadge, BrokersView } from './brokers.tsx';
import { plural } from './format.ts';
import { GroupsView, GroupTable } from './groups.tsx';
import { Health } from './lists.tsx';
import { Show } from './parts.tsx';
import { ReplicationView } from './replication.tsx';
import type { Route } from './route.ts';
import { useCall } from './server.ts';
import { TopicsView, TopicTable } from './topics.tsx';

const SUMMARY_POLL_MS = 5_000;
const SUMMARY_ROWS = 8;

/** The cluster's views, in the order of the navigation bar. Each view receives the path after its own name. */
export const CLUSTER_VIEWS: Readonly<Record<string, FunctionComponent<Route>>> = {
  topics: TopicsView,
  groups: GroupsView,
  replication: ReplicationView,
  brokers: BrokersView,
};

/** The overview's summary of topics, groups and brokers. If there are no topics, `ifEmpty` is shown in their place. */
export function ClusterSummary({ ifEmpty }: { ifEmpty: ComponentChildren }) {
  const topics = useCall('topics', {}, SUMMARY_POLL_MS).data;
  const groups = useCall('groups', {}, SUMMARY_POLL_MS).data;
  const cluster = useCall('brokers', {}, SUMMARY_POLL_MS);
  const section = (title: string, total: number, table: ComponentChildren) => (
    <>
      <h2>{title}s</h2>
      {table}
      {total > SUMMARY_ROWS && (
        <p class="actions">
          <a href={`#/${title.toLowerCase()}s`}>All {plural(total, title.toLowerCase())}</a>
        </p>
      )}
    </>
  );
  return (
    <>
      {topics?.total === 0 && ifEmpty}
      {!!topics?.total &&
        section('Topic', topics.total, <TopicTable of={topics.rows.slice(0, SUMMARY_ROWS)} />)}
      {!!groups?.total &&
        section('Group', groups.total, <GroupTable of={groups.rows.slice(0, SUMMARY_ROWS)} />)}
      <h2>Cluster</h2>
      <Show of={cluster}>
        {(shown) => (
          <div class="card summary">
            {shown.brokers.map((broker) => (
              <span key={broker.id}>
                <a href="#/brokers">Broker {broker.id}</a> <BrokerBadge of={broker} />
              </span>
            ))}
            {shown.partitions > 0 && (
              <span>
                <a href="#/replication">{plural(shown.partitions, 'partition')}</a> <Health of={shown} />
              </span>
            )}
          </div>
        )}
      </Show>
    </>
  );
}
