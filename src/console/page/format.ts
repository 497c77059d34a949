const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const precise = new Intl.NumberFormat('en', { maximumSignificantDigits: 2 });
const clock = new Intl.DateTimeFormat('en-GB', {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  fractionalSecondDigits: 3,
});
const day = new Intl.DateTimeFormat('en-CA', { year: 'numeric', month: '2-digit', day: '2-digit' });

export function count(n: number): string {
  return whole.format(n);
}

/** Formats a number with its noun: 'one partition', '12 partitions'. */
export function counted(n: number, noun: string): string {
  return n === 1 ? `one ${noun}` : `${count(n)} ${noun}s`;
}

/** Formats milliseconds, as seconds if there are many. */
export function duration(ms: number): string {
  if (ms >= 90_000) return `${count(ms / 60_000)} min`;
  if (ms >= 1_000) return `${(ms / 1_000).toFixed(ms < 10_000 ? 1 : 0)} s`;
  return `${ms < 10 ? precise.format(ms) : count(ms)} ms`;
}

export function bytes(n: number): string {
  if (n < 1_000) return `${count(n)} B`;
  const units = ['kB', 'MB', 'GB', 'TB'];
  const step = Math.min(units.length, Math.floor(Math.log10(n) / 3));
  const scaled = n / 1_000 ** step;
  return `${scaled < 10 ? scaled.toFixed(1) : count(scaled)} ${units[step - 1]}`;
}

export function time(ms: number): string {
  return clock.format(ms);
}

export function dateTime(ms: number): string {
  return `${day.format(ms)} ${clock.format(ms)}`;
}

/** Shortens a list of names: 'a, b and 3 more'. */
export function someOf(names: readonly string[], shown: number): string {
  if (names.length <= shown + 1) return names.join(', ').replace(/, ([^,]*)$/, ' and $1');
  return `${names.slice(0, shown).join(', ')} and ${names.length - shown} more`;
}
