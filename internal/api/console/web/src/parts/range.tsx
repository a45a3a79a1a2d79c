// The page's range of time, and the metrics of that range.

import { usePolled } from "../api";
import { dateTime, type Maybe } from "../format";
import { encodeParams, type Params, setParams, useParams } from "../router";
import { resolveRange } from "../time";
import type { UsageResult } from "../wire";
import { openDialog } from "./dialog";
import { Field, FormDialog, type Values } from "./form";

const presets = { "1h": "1 h", "6h": "6 h", night: "Last night", "2d": "2 days", "7d": "7 days", "30d": "30 days" };

export const setRange = (since: string, until = "") => setParams({ since, until }, "pushState");

const localize = (text = "") => (text.endsWith("Z") && Date.parse(text) ? dateTime(text) : text);

function RangeDialog({ since, until }: Params) {
  function submit(values: Values) {
    const range = resolveRange(values.since, values.until);
    setRange(range.since, range.until);
  }

  return (
    <FormDialog title="Time range" verb="Show" onSubmit={submit}>
      <Field
        label="From"
        name="since"
        required
        defaultValue={localize(since)}
        hint="Such as 90m, 22:00 or 2026-12-20 08:00, in your time zone."
      />
      <Field label="To" name="until" defaultValue={localize(until)} hint="Empty means now." />
    </FormDialog>
  );
}

/** Edits the parameters "since" and "until". Unset names the page's default, if that is not the last hour. */
export function RangePicker({ unset }: { unset?: string }) {
  const { since = unset ? "" : "1h", until } = useParams();
  const options = unset ? { "": unset, ...presets } : presets;
  const custom = Boolean(until) || !(since in options);

  return (
    <div class="segments" role="group" aria-label="Time range">
      {Object.entries(options).map(([value, text]) => (
        <button type="button" aria-pressed={!custom && value === since} onClick={() => setRange(value)}>
          {text}
        </button>
      ))}
      <button
        type="button"
        aria-pressed={custom}
        onClick={() => openDialog(<RangeDialog since={since} until={until} />)}
      >
        {custom ? `${localize(since)} to ${localize(until) || "now"}` : "Other"}
      </button>
    </div>
  );
}

/** Returns the metrics of the page's range, unless the query has its own. */
export function useMetrics(query: Params, interval = 10_000) {
  const params = useParams();
  const { since = "1h", until } = query.since ? query : params;
  const path = () => "metrics" + encodeParams({ ...query, ...resolveRange(since, until) });
  return usePolled<UsageResult>(encodeParams({ ...query, since, until }), path, interval);
}

/** Returns SVG paths for values from 0 to top, in a box of 100 by 100. What was not measured stays a gap. */
export function tracePaths(values: Maybe<number>[], top: number): { line: string; area: string } {
  let line = "";
  let area = "";
  for (const [i, value] of values.entries()) {
    if (value == null) continue;

    // A run of values reaches to the edges of its first and last step, so that a single one shows.
    const x = (offset: number) => (((i + offset) / values.length) * 100).toFixed(2);
    const y = (100 - (value / top) * 100).toFixed(1);
    const starts = values[i - 1] == null;
    const ends = values[i + 1] == null;
    const step = `L${x(0.5)} ${y}` + (ends ? `H${x(1)}` : "");
    line += (starts ? `M${x(0)} ${y}` : "") + step;
    area += (starts ? `M${x(0)} 100V${y}` : "") + step + (ends ? "V100z" : "");
  }

  return { line, area };
}

export const highest = (values: Maybe<number>[]) => Math.max(0, ...values.map((value) => value ?? 0));
