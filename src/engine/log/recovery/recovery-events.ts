// The events with which recovery and repair report what they have found and done.
import type { RecoveryReport } from '../../common/status-types.ts';
import { parentOf } from '../files/file-names.ts';
import type { Span } from '../segments/framing.ts';
import type { Walk } from '../segments/segment-walk.ts';
import type { Gap } from './gap.ts';
import { savedPath } from './saved-files.ts';

/** The paths in an event are relative to the broker's directory. */
export type RecoveryEvent = Omit<RecoveryReport, 'broker' | 'topic' | 'partition'>;

/** Describes what has happened to some of the offsets of a gap. */
export function eventOf(
  action: RecoveryEvent['action'],
  file: string,
  { position, end, reason }: Gap,
  { from, to }: Pick<Span, 'from' | 'to'>,
): RecoveryEvent {
  return { action, file, position, bytes: end - position, fromOffset: from, toOffset: to, reason };
}

/**
 * Describes a cut, which drops `rest` from the end of a file. If the dropped bytes held any offsets, the event names a
 * file to save them in.
 */
export function cutOf(file: string, rest: Span, { intact }: Walk, reason: string): RecoveryEvent {
  const { position, from: fromOffset } = rest;
  const dropped = intact.filter((run) => run.position >= position && run.to > fromOffset);
  const toOffset = dropped.reduce((last, { to }) => Math.max(last, to), rest.to);
  const savedTo = toOffset > fromOffset ? savedPath(parentOf(file), 'cut', fromOffset, toOffset) : undefined;
  // If `rest` has an empty offset range, only its intact batches are worth saving, so stop after the last of them.
  const end = rest.to === fromOffset ? (dropped.at(-1)?.end ?? rest.end) : rest.end;
  return { action: 'cut', file, position, bytes: end - position, fromOffset, toOffset, reason, savedTo };
}

/**
 * Adds a 'repaired' event to a segment's events. A segment can have thousands of repaired gaps, so they are all merged
 * into one event at the front of the list.
 */
export function addRepaired(events: RecoveryEvent[], repaired: RecoveryEvent): void {
  if (events.at(0)?.action === 'repaired') events[0] = joined(events[0], repaired);
  else events.unshift(repaired);
}

/** Adds a 'lost' event to a segment's events. Adjacent losses become one event, whose bytes are saved in one file. */
export function addLost(events: RecoveryEvent[], lost: RecoveryEvent, directory: string): void {
  const last = events.at(-1);
  const continuesLast = last?.action === 'lost' && last.toOffset === lost.fromOffset;
  if (continuesLast) events.pop();
  const whole = continuesLast ? joined(last, lost) : lost;
  events.push({ ...whole, savedTo: savedPath(directory, 'lost', whole.fromOffset, whole.toOffset) });
}

/** Returns one event that reaches from the start of `first` to the end of `last`. */
function joined(first: RecoveryEvent, last: RecoveryEvent): RecoveryEvent {
  return {
    ...first,
    toOffset: last.toOffset,
    bytes: Math.max(first.bytes, last.position + last.bytes - first.position),
  };
}
