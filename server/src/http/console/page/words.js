// Writes numbers and times for people.

const WHOLE = new Intl.NumberFormat('en');
const SHORT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

/** 1,234,567; a dash where there is nothing. */
export const number = (value) => (value === null || value === undefined ? '–' : WHOLE.format(value));

/** 1.23M */
export const short = (value) => (value >= 10000 ? SHORT.format(value) : WHOLE.format(Math.round(value)));

/** Transactions a second: one of a few seconds is not none. */
export const rate = (value) => (value > 0 && value < 9.95 ? value.toFixed(1) : short(value));

/** 1 partition, 2 partitions */
export const count = (value, word) => `${number(value)} ${word}${value === 1 ? '' : 's'}`;

/** How long something is or was: 0.8 s, 12 s, 5 min, 3 h, 2 days. */
export function span(seconds) {
  if (seconds < 9.95) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/** The time of day, in this browser's zone. */
export const clock = (time) => new Date(time).toLocaleTimeString('en-GB');

/** Day and time in UTC to the millisecond, as searches take them. */
export const moment = (time) => new Date(time).toISOString().replace('T', ' ').replace('Z', '');
