/**
 * The CPU time that this process has used, with all of its threads. An upper bound on work is asserted with this
 * clock, because other processes do not advance it.
 */
export function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}
