// Numbers, times and lists as text. A value that was not measured is a dash, never 0.

export type Maybe<T> = T | null | undefined;
export type Format = (value: Maybe<number>) => string;

const unmeasured = "–";
const byteUnits = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

export const bytes: Format = (value) => {
  if (value == null) return unmeasured;

  let unit = 0;
  for (; value >= 1000 && unit < byteUnits.length - 1; unit++) value /= 1024;
  return `${+value.toFixed(value < 10 && unit > 0 ? 1 : 0)} ${byteUnits[unit]}`;
};

export const rate: Format = (value) => (value == null ? unmeasured : bytes(value) + "/s");
export const cores: Format = (value) => value?.toFixed(value < 10 ? 2 : 1) ?? unmeasured;
export const percent: Format = (share) => (share == null ? unmeasured : Math.round(share * 100) + "%");
export const perSecond: Format = (value) => (value == null ? unmeasured : significant(value) + "/s");

/** The edge tells no times below 1 ms apart. */
export const latency: Format = (seconds) => {
  if (seconds == null) return unmeasured;
  if (seconds > 0 && seconds < 0.001) return "<1 ms";
  return seconds < 1 ? significant(seconds * 1000) + " ms" : significant(seconds) + " s";
};

/** Unlike percent, it never shows a share above 0 as 0. */
export const share: Format = (value) =>
  value == null ? unmeasured : value > 0 && value < 1e-4 ? "<0.01%" : significant(value * 100) + "%";

const significant = (value: number) => (value < 10 ? String(+value.toPrecision(2)) : integer(Math.round(value)));

export const integer = (value: number) => String(value).replace(/\B(?=(\d{3})+$)/g, ",");
export const count = (n: number, noun: string) => `${integer(n)} ${noun}${n === 1 ? "" : "s"}`;
export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

export function duration(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 60) return seconds + " s";
  if (seconds < 3600) return Math.floor(seconds / 60) + " min";
  if (seconds < 2 * 86400) return Math.floor(seconds / 3600) + " h";
  return Math.floor(seconds / 86400) + " days";
}

/** Returns a time in the browser's zone, as "2026-12-18 09:14:02.107". */
export function timestamp(time: number | string): string {
  const date = new Date(time);
  return new Date(+date - date.getTimezoneOffset() * 60_000).toISOString().replace("T", " ").slice(0, -1);
}

export const dateTime = (time: number | string) => timestamp(time).slice(0, 19);
export const clock = (time: number | string) => timestamp(time).slice(11, 16);

/** Orders node2 before node10. */
export const compareText = new Intl.Collator("en", { numeric: true }).compare;

export function sortedByName<T extends { Name: string }>(map: Maybe<Record<string, T>>): T[] {
  return Object.values(map ?? {}).sort((a, b) => compareText(a.Name, b.Name));
}

/** Adds up what was measured. It returns undefined if nothing was. */
export function sum<T>(items: T[], value: (item: T) => Maybe<number>): number | undefined {
  const known = items.map(value).filter((v) => v != null);
  return known.length > 0 ? known.reduce((a, b) => a + b) : undefined;
}

/** Reports whether each word of a filter occurs in one of the texts, in any case. */
export function matches(filter: Maybe<string>, ...texts: Maybe<string>[]): boolean {
  const text = texts.join(" ").toLowerCase();
  return (filter ?? "")
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word));
}
