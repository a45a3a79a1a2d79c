import { useLayoutEffect, useState } from "preact/hooks";
import { count, dateTime } from "../format";
import { type Children, CopyButton, Empty, Facts, Page, Prose } from "../parts/basics";
import { Dialog, openDialog } from "../parts/dialog";
import { LogLines, plainText, sourceOf } from "../parts/loglines";
import { RangePicker } from "../parts/range";
import { setParams, useParams } from "../router";
import { type Search, useSearch } from "../search";
import type { LogLine } from "../wire";

const pageSize = 200;
const buckets = 80;

const examples = {
  "A whole word, ignoring case": "7f3a9c",
  "Exactly this text": '"timed out"',
  "A regular expression": "/5\\d\\d [0-9]+ms/",
  "A field of a JSON line": "status=502",
  "Lines without a term": "-healthz",
  "Filter by source": "stack:shop service:shop_* task:shop_api.2 node:node3 stream:stderr",
  "The reverse proxy's access log": "stream:access status=502",
  "All lines with a request ID": "stream:all 9c1e42",
  "Filter by time": "since:7d until:2026-12-20T08:00",
};

function SyntaxDialog() {
  return (
    <Dialog title="How to search">
      <p>Separate terms with spaces. A line must match all of them.</p>
      <Facts of={Object.entries(examples).map(([what, term]): [string, Children] => [what, <code>{term}</code>])} />
    </Dialog>
  );
}

/** Shows when the lines on the page were written. */
function Histogram({ lines }: { lines: LogLine[] }) {
  const times = lines.map((line) => Date.parse(line.Time));
  const start = Math.min(...times);
  const end = Math.max(...times);
  const counts = new Array<number>(buckets).fill(0);
  for (const time of times) counts[Math.floor(((time - start) / (end - start + 1)) * buckets)]++;

  const top = Math.max(...counts);
  return (
    <div class="histogram">
      <svg viewBox={`0 0 ${buckets} ${top}`} preserveAspectRatio="none" aria-hidden="true">
        <path d={counts.map((n, i) => `M${i} ${top}v${-n}h.8v${n}z`).join("")} />
      </svg>
      <div class="x-axis">
        <span>{dateTime(start)}</span>
        <span>{dateTime(end)}</span>
      </div>
    </div>
  );
}

function saveAsText(lines: LogLine[]) {
  const anchor = document.createElement("a");
  anchor.href = URL.createObjectURL(
    new Blob(lines.map((line) => `${line.Time} ${sourceOf(line)} ${plainText(line)}\n`)),
  );
  anchor.download = "logs.txt";
  anchor.click();
  URL.revokeObjectURL(anchor.href);
}

function Results(search: Search) {
  const [found, loadOlder] = useSearch(search);
  const { lines, before, busy, error } = found;
  const hint = /\bstream:access\b/i.test(search.query)
    ? "The access log may be disabled. An admin can enable it with `shoal edge enable --access-log all`."
    : !search.follow &&
      "The search matches whole words. To find part of a word, put it in quotes. The search includes removed tasks.";
  const empty = (
    <Empty title={search.follow ? "Waiting for lines" : "No lines found"}>{hint && <Prose text={hint} />}</Empty>
  );

  return (
    <>
      {lines.length > 1 && <Histogram lines={lines} />}
      {lines.length > 0 && (
        <div class="heading">
          <p class="muted" role="status">
            {search.follow
              ? error
                ? "Trying to reconnect"
                : "Following new lines"
              : (before ? "The latest " : "") + count(lines.length, "line")}
          </p>
          <div class="controls">
            {before && (
              <button aria-disabled={busy} onClick={loadOlder}>
                Load older lines
              </button>
            )}
            <button onClick={() => saveAsText(lines)}>Save as text</button>
            <CopyButton label="Copy link" text={location.href} />
          </div>
        </div>
      )}
      <LogLines found={found} query={search.query} empty={empty} />
    </>
  );
}

export function LogsPage() {
  const { q = "", since, until, follow } = useParams();
  const [text, setText] = useState(q);
  const [searches, setSearches] = useState(0); // repeats a search whose query is unchanged
  useLayoutEffect(() => setText(q), [q]);

  function submit(event: Event) {
    event.preventDefault();
    setParams({ q: text }, "pushState");
    setSearches(searches + 1);
  }

  return (
    <Page title="Logs" actions={<RangePicker unset="All" />}>
      <form class="controls query" role="search" onSubmit={submit}>
        <input
          type="search"
          aria-label="Query"
          placeholder='stack:shop "timed out"'
          spellcheck={false}
          autocapitalize="off"
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
        <button class="primary">Search</button>
        <button
          type="button"
          aria-pressed={Boolean(follow)}
          onClick={() => setParams({ q: text, follow: follow ? "" : "1" })}
        >
          Follow
        </button>
        <button type="button" onClick={() => openDialog(<SyntaxDialog />)}>
          Syntax
        </button>
      </form>
      <Results key={searches} query={q} since={since} until={until} follow={Boolean(follow)} limit={pageSize} />
    </Page>
  );
}
