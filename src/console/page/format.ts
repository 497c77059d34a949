const COUNT = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const COMPACT = new Intl.NumberFormat('en', {
  notation: 'compact',
  maximumSignificantDigits: 3,
  maximumFractionDigits: 2,
  roundingPriority: 'lessPrecision',
});
/** Uses the Swedish locale, because it formats dates and times in the style of ISO 8601. */
const TIME = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium' });
const ZONE = new Intl.DateTimeFormat('en', { timeZoneName: 'shortOffset' });
const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1_000],
] as const;

export const count = (value: number): string => COUNT.format(value);

export const compact = (value: number): string => COMPACT.format(value);

export const plural = (value: number, noun: string): string =>
  `${count(value)} ${noun}${value === 1 ? '' : 's'}`;

export function bytes(value: number): string {
  const power = Math.min(Math.floor(Math.log10(Math.max(value, 1)) / 3), 4);
  return `${compact(value / 1_000 ** power)} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`;
}

/** Formats a measured duration, with rounding. */
export function duration(ms: number): string {
  const [unit, unitMs] = UNITS.find(([, each]) => ms >= each) ?? ['ms', 1];
  const digits = ms % unitMs === 0 || ms >= 10 * unitMs ? 0 : ms < 1 ? 2 : 1;
  return `${(ms / unitMs).toFixed(digits)} ${unit}`;
}

/** Formats a configured duration exactly, in the largest unit that needs no rounding. */
export function period(ms: number): string {
  const [unit, unitMs] = UNITS.find(([, each]) => ms >= each && ms % each === 0) ?? ['ms', 1];
  return `${count(ms / unitMs)} ${unit}`;
}

export function relative(time: number): string {
  const ms = time - Date.now();
  if (Math.abs(ms) < 1_000) return 'now';
  const text = duration(1_000 * Math.round(Math.abs(ms) / 1_000));
  return ms < 0 ? `${text} ago` : `in ${text}`;
}

/** The browser's offset from UTC at that time, such as 'UTC+1'. */
const zoneAt = (time: number): string => ZONE.format(time).replace(/.*GMT(\+0$)?/, 'UTC');

/** Formats a timestamp. A producer can set any timestamp, so a value outside the range of Date is shown as a number. */
export const dateTime = (time: number): string =>
  Math.abs(time) <= 8.64e15 ? `${TIME.format(time)} ${zoneAt(time)}` : String(time);

/** Formats only the time of day, because a chart's axis has no space for the date and the time zone. */
export const timeOfDay = (time: number): string => TIME.format(time).slice(-8);

export const localZone = (): string => zoneAt(Date.now());
