// Searches and follows logs.

import { useEffect, useRef, useState } from "preact/hooks";
import { asFailure, Failure, readLines, sleep } from "./api";
import { useCell, visible } from "./cell";
import { encodeParams } from "./router";
import { resolveRange } from "./time";
import type { LogLine, LogMissing, LogSummary } from "./wire";

const maxFollowedLines = 1000;
const redrawInterval = 200; // bounds the work of following a flood
const retryInterval = 3000;

export interface Search {
  query: string;
  since?: string;
  until?: string;
  follow?: boolean;
  limit: number;
}

export interface Found {
  /** Oldest first. */
  lines: LogLine[];
  missing: LogMissing[];
  /** The cursor for older lines, if there may be some. */
  before?: string;
  busy?: boolean;
  error?: Failure;
}

/** Splits a query into its terms, as package logquery does. */
export function splitTerms(query: string): string[] {
  return query.match(/-?(?:(?:[\w@][\w@.-]*=)?"(?:[^"\\]|\\.)*"|\/.+?\/)(?=\s|$)|\S+/g) ?? [];
}

/** Returns the query with absolute times. Its own since: and until: take the place of the page's range. */
function resolveQuery(search: Search): string {
  const terms = splitTerms(search.query);
  const bound = (key: string) => terms.findLast((term) => term.toLowerCase().startsWith(key))?.slice(key.length);
  const own = { since: bound("since:"), until: bound("until:") };
  const chosen = own.since || own.until ? own : search;
  const { since, until } = resolveRange(chosen.since ?? "", chosen.until);

  const others = terms.filter((term) => !/^(since|until):./i.test(term));
  return [...others, since && "since:" + since, until && !search.follow && "until:" + until].filter(Boolean).join(" ");
}

/** Adds the page before found's cursor to it and, when following, all new lines. It yields after each batch. */
async function* readPage(search: Search, found: Found, signal: AbortSignal) {
  const params = {
    query: resolveQuery(search),
    limit: String(search.limit),
    before: found.before,
    follow: search.follow ? "1" : "",
  };

  for await (const messages of readLines<LogLine | LogSummary>("logs" + encodeParams(params), signal)) {
    for (const message of messages) {
      if ("Text" in message) {
        if (found.busy) found.lines.unshift(message);
        else found.lines.push(message);
        continue;
      }

      found.missing = [...new Map([...found.missing, ...(message.Missing ?? [])].map((m) => [m.Node, m])).values()];
      found.before = search.follow ? undefined : message.Before;
      found.busy = false;
    }

    if (search.follow) found.lines = found.lines.slice(-maxFollowedLines);
    yield;
  }

  if (found.busy || search.follow) throw new Failure("The connection was interrupted.");
}

async function runSearch(search: Search, from: Found, signal: AbortSignal, show: (found: Found) => void) {
  const found: Found = { ...from, lines: [...from.lines], error: undefined };
  let timer: number | undefined;
  const flush = () => {
    clearTimeout(timer);
    timer = undefined;
    if (!signal.aborted) show({ ...found, lines: [...found.lines] });
  };

  try {
    // A page that ran out of time has a cursor but may have no lines.
    do {
      found.busy = true;
      for await (const _ of readPage(search, found, signal)) timer ??= setTimeout(flush, redrawInterval);
    } while (found.before && found.lines.length === from.lines.length);
  } finally {
    if (timer) flush();
  }
}

/** Returns the lines that a search has found so far, and a function that adds older ones. */
export function useSearch(search: Search): [Found, () => void] {
  const initial = { lines: [], missing: [], busy: true };
  const [found, setFound] = useState<Found>(initial);
  const control = useRef(new AbortController());
  const paused = !useCell(visible) && search.follow;

  async function run(from: Found) {
    const { signal } = control.current;
    setFound({ ...from, busy: true });

    while (!signal.aborted) {
      try {
        return await runSearch(search, from, signal, setFound);
      } catch (thrown) {
        const error = asFailure(thrown);
        if (!signal.aborted) setFound((last) => ({ ...(search.follow ? last : from), busy: false, error }));
        if (!search.follow || (error.status >= 400 && error.status < 500)) return;
      }

      await sleep(retryInterval);
    }
  }

  useEffect(() => {
    const own = new AbortController();
    control.current = own;
    if (!paused) run(initial);
    return () => own.abort();
  }, [JSON.stringify(search), Boolean(paused)]);

  return [found, () => found.busy || run(found)];
}
