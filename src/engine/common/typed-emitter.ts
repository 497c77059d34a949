import { EventEmitter } from 'node:events';

/** Maps the name of each event to the arguments of its listeners. */
type EventMap<Events> = Record<keyof Events, unknown[]>;

// With `& string`, the compiler's error lists the names of the events. Without it, the error only says `keyof Events`.
/** `Name` if there is such an event, and otherwise the names of all events. */
type EventName<Events, Name> = Name extends keyof Events ? Name : keyof Events & string;

type Listener<Events extends EventMap<Events>, Name> = (...args: Events[Name & keyof Events]) => void;

// The constraint of `Name` must not depend on `Events`. Otherwise the compiler could not call a method on a union of
// emitters, as in a loop over a queue and its worker.
/** An EventEmitter whose methods for listeners accept only the names in `Events`. */
export interface TypedEmitter<Events extends EventMap<Events>> extends EventEmitter {
  on<Name extends string>(event: EventName<Events, Name>, listener: Listener<Events, Name>): this;
  once<Name extends string>(event: EventName<Events, Name>, listener: Listener<Events, Name>): this;
  off<Name extends string>(event: EventName<Events, Name>, listener: Listener<Events, Name>): this;
  addListener<Name extends string>(event: EventName<Events, Name>, listener: Listener<Events, Name>): this;
  removeListener<Name extends string>(event: EventName<Events, Name>, listener: Listener<Events, Name>): this;
  prependListener<Name extends string>(
    event: EventName<Events, Name>,
    listener: Listener<Events, Name>,
  ): this;
  prependOnceListener<Name extends string>(
    event: EventName<Events, Name>,
    listener: Listener<Events, Name>,
  ): this;
  emit<Name extends string>(event: EventName<Events, Name>, ...args: Events[Name & keyof Events]): boolean;
}

// At run time, this is EventEmitter itself. Node's own type `EventEmitter<Events>` is not used, because it accepts any
// event name. Depending on the version of @types/node, a misspelled name then causes a confusing error or no error.
export const TypedEmitter = EventEmitter as new <Events extends EventMap<Events>>() => TypedEmitter<Events>;
