import { useMemo } from "preact/hooks";
import { timestamp } from "../format";
import { link } from "../router";
import { type Found, splitTerms, useSearch } from "../search";
import { rfc3339 } from "../time";
import type { LogLine } from "../wire";
import { type Children, Empty, ErrorNotice, MissingNodes, Outline, Section } from "./basics";
import { taskQuery } from "./tasks";

const contextAfter = 2000; // ms

const isAccess = (line: LogLine) => line.Stream === "access";

export const sourceOf = (line: LogLine) =>
  `${line.Service}${isAccess(line) ? "" : "." + line.Slot.slice(0, 12)}@${line.Node}`;

/** Returns the search for what its task wrote around a line or, for a request, for all lines with its ID. */
function contextOf(line: LogLine): { q: string; title: string } {
  const until = "until:" + rfc3339(Date.parse(line.Time) + contextAfter);
  if (!isAccess(line))
    return { q: `${taskQuery(line.TaskID)} ${until}`, title: "Show what this task wrote around this time" };

  const id = /"id":"([^"\\]+)"/.exec(line.Text)?.[1];
  if (!id) return { q: "stream:access " + until, title: "Show the requests around this time" };

  const term = /^[0-9a-z]+$/i.test(id) ? id : `"${id}"`; // only a bare word is found by the index
  return { q: "stream:all " + term, title: "Show all lines of this request" };
}

/** Returns a line's text without a terminal's colors and control characters. */
export const plainText = (line: { Text: string }) =>
  line.Text.replace(/\x1b\[[0-?]*[ -/]*[@-~]|[\0-\x08\x0b-\x1f\x7f]/g, "");

/** Returns a pattern for a query's words and texts. Its regular expressions could hang the browser's engine. */
function highlightPattern(query: string): RegExp | undefined {
  const texts = splitTerms(query)
    .filter((term) => !/^(-|\/.+\/$|(service|stack|task|node|stream|since|until):)/i.test(term))
    .map((term) => term.replace(/^"|"$/g, "").replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"))
    .filter(Boolean);
  return texts.length > 0 ? new RegExp(`(${texts.join("|")})`, "i") : undefined;
}

function Line({ line, pattern }: { line: LogLine; pattern?: RegExp }) {
  return useMemo(() => {
    const parts = pattern ? plainText(line).split(pattern) : [plainText(line)];
    const { q, title } = contextOf(line);

    return (
      <li data-row>
        <a href={link("logs", "", { q })} tabIndex={-1} title={title}>
          {timestamp(line.Time).slice(5)}
        </a>
        <span class="source" title={sourceOf(line)}>
          {sourceOf(line)}
        </span>
        <span class="text">
          {line.Stream === "stderr" && <span class="stream">stderr </span>}
          {parts.map((part, i) => (i % 2 ? <mark>{part}</mark> : part))}
        </span>
      </li>
    );
  }, [line, pattern]);
}

export function LogLines({ found, query, empty }: { found: Found; query: string; empty: Children }) {
  const pattern = useMemo(() => highlightPattern(query), [query]);
  return (
    <>
      <ErrorNotice error={found.error} />
      <MissingNodes nodes={found.missing} />
      {found.lines.length === 0 && !found.error && (found.busy ? <Outline /> : empty)}
      {found.lines.length > 0 && (
        <div class="card log" role="region" aria-label="Log lines" tabIndex={0}>
          <ol>
            {found.lines.map((line) => (
              <Line key={line.Time + line.TaskID + line.Offset} line={line} pattern={pattern} />
            ))}
          </ol>
        </div>
      )}
    </>
  );
}

/** Follows the logs of a service or a task, as a part of its page. */
export function LatestLogs({ query }: { query: string }) {
  const [found] = useSearch({ query, follow: true, limit: 50 });
  return (
    <Section
      title="Latest logs"
      actions={
        <a class="button" href={link("logs", "", { q: query })}>
          Search these logs
        </a>
      }
    >
      <LogLines found={found} query="" empty={<Empty title="Nothing has been logged yet" />} />
    </Section>
  );
}
