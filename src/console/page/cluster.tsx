import type { ComponentChildren, FunctionComponent } from 'preact';
import type { Route } from './route.ts';

/** The sections after the overview, in the order of the navigation. Each gets the rest of the path. */
export const CLUSTER_VIEWS: Readonly<Record<string, FunctionComponent<Route>>> = {};

/** Topics, groups and brokers on the overview. `ifEmpty` comes first if there are no topics. */
export function ClusterSummary({ ifEmpty }: { ifEmpty: ComponentChildren }) {
  return <>{ifEmpty}</>;
}
