/** Injects a fault into a broker or voter, or into the whole cluster. A fault that lasts returns the function that ends it. */
export type Fault = (broker: number) => (() => void) | undefined;

/** Faults by their names. */
export type Faults = Readonly<Record<string, Fault>>;
