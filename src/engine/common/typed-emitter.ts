import { EventEmitter } from 'node:events';

/** Maps the name of each event to the arguments of its listeners. */
type EventMap<Events> = Record<keyof Events, unknown[]>;

// With `& string`, the compiler's error lists the names of the events. Without it, the error only says `keyof Events`.
/** An EventEmitter whose methods for listeners accept only the names in `Events`. */
export interface TypedEmitter<Events extends EventMap<Events>> extends EventEmitter {
  on<Name extends keyof Events & string>(event: Name, listener: (...args: Events[Name]) => void): this;
  once<Name extends keyof Events & string>(event: Name, listener: (...args: Events[Name]) => void): this;
  off<Name extends keyof Events & string>(event: Name, listener: (...args: Events[Name]) => void): this;
  addListener<Name extends keyof Events & string>(
    event: Name,
    listener: (...args: Events[Name]) => void,
  ): this;
  removeListener<Name extends keyof Events & string>(
    event: Name,
    listener: (...args: Events[Name]) => void,
  ): this;
  prependListener<Name extends keyof Events & string>(
    event: Name,
    listener: (...args: Events[Name]) => void,
  ): this;
  prependOnceListener<Name extends keyof Events & string>(
    event: Name,
    listener: (...args: Events[Name]) => void,
  ): this;
  emit<Name extends keyof Events & string>(event: Name, ...args: Events[Name]): boolean;
}

// This is EventEmitter itself, with other types. `EventEmitter<Events>` accepts any name, so for a misspelled event the
// compiler says that the listener is not assignable to `never`, or nothing at all, depending on the version of @types/node.
export const TypedEmitter = EventEmitter as new <Events extends EventMap<Events>>() => TypedEmitter<Events>;
