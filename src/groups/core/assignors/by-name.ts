import type { Assignor } from './assignor.ts';
import { range } from './range.ts';
import { kafkajsRoundRobin, roundRobin } from './round-robin.ts';
import { cooperativeSticky, sticky } from './sticky.ts';

export const assignorsByName: ReadonlyMap<string, Assignor> = new Map(
  [cooperativeSticky, sticky, range, roundRobin, kafkajsRoundRobin].map((assignor) => [
    assignor.name,
    assignor,
  ]),
);
