// The times that users type. The page resolves them, because only it knows the user's time zone.

import { Failure } from "./api";
import { dateTime } from "./format";
import { now } from "./live";

const unitSeconds: Record<string, number> = { s: 1, m: 60, h: 3600, d: 86400, w: 604800 };

/** Parses a duration such as 1h30m or 7d into milliseconds. It returns NaN for anything else. */
export function parseDuration(text: string): number {
  const compact = text.toLowerCase().replace(/\s/g, "").replace("min", "m");
  if (!/^(\d+(\.\d+)?[smhdw])+$/.test(compact)) return NaN;
  return [...compact.matchAll(/([\d.]+)(\w)/g)].reduce((ms, [, n, unit]) => ms + +n * unitSeconds[unit] * 1000, 0);
}

/** Returns the first such time of day after a start or, without one, the latest that has passed. */
function parseTimeOfDay(text: string, start?: number): number {
  const match = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/.exec(text);
  if (!match) return NaN;

  const date = new Date(start ?? now());
  date.setHours(+match[1], +match[2], +(match[3] ?? 0), 0);
  if (start && +date <= start) date.setDate(date.getDate() + 1);
  if (!start && +date > now()) date.setDate(date.getDate() - 1);
  return +date;
}

function parseDate(text: string): number {
  const [, day, time = "00:00"] = /^(\d{4}-\d\d-\d\d)(?:[T ](.+))?$/.exec(text.toUpperCase()) ?? [];
  // Browsers read 30 February as a day in March.
  return day && dateTime(Date.parse(day + "T12:00") || 0).startsWith(day) ? Date.parse(`${day}T${time}`) : NaN;
}

function parseTime(input: string, start?: number): number {
  const text = input.trim();
  const time = now() - parseDuration(text) || parseTimeOfDay(text, start) || parseDate(text);
  if (!(time > 0))
    throw new Failure(`"${text}" is not a time: use a form like 90m, 7d, 22:00 or 2026-12-20T08:00.`, 400);
  return time;
}

export const rfc3339 = (time: number) => new Date(time).toISOString();

/** Resolves a range to RFC 3339. The start "night" stands for 22:00 yesterday to 06:00 today. */
export function resolveRange(since: string, until?: string): { since: string; until?: string } {
  if (since === "night") {
    const atHour = (hour: number) => rfc3339(Math.min(now(), new Date(now()).setHours(hour, 0, 0, 0)));
    return { since: atHour(-2), until: atHour(6) };
  }

  const start = since ? parseTime(since) : undefined;
  const end = until ? parseTime(until, start) : undefined;
  if (start && start >= (end ?? now())) throw new Failure("The range must start before it ends.", 400);
  return { since: start ? rfc3339(start) : "", until: end ? rfc3339(end) : undefined };
}
