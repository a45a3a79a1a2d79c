// The small parts from which all pages are built.

import type { ComponentChildren as Children } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Failure, Loadable } from "../api";
import { dateTime, duration, type Maybe, percent } from "../format";
import { now, useSwarmName } from "../live";
import { setParams, useParams } from "../router";
import { Icon } from "./icon";

export type { Children };

interface PageProps {
  title: string;
  /** Replaces a title that states a condition, since a hidden tab is not kept up to date. */
  tab?: string;
  /** The titles and addresses of the pages above this one. */
  crumbs?: string[][];
  summary?: Children;
  actions?: Children;
  children: Children;
}

export function Page({ title, tab = title, crumbs, summary, actions, children }: PageProps) {
  const swarm = useSwarmName() || "Shoal";
  useEffect(() => {
    document.title = `${tab} · ${swarm}`;
  }, [tab, swarm]);

  return (
    <>
      <div class="heading">
        <div>
          {crumbs && (
            <nav class="crumbs" aria-label="Breadcrumbs">
              {crumbs.map(([text, href]) => (
                <a href={href}>{text}</a>
              ))}
            </nav>
          )}
          <h1>{title}</h1>
          {summary && <div class="summary">{summary}</div>}
        </div>
        <div class="controls">{actions}</div>
      </div>
      {children}
    </>
  );
}

export function Section({ title, actions, children }: { title: string; actions?: Children; children: Children }) {
  return (
    <section>
      <div class="heading">
        <h2>{title}</h2>
        <div class="controls">{actions}</div>
      </div>
      {children}
    </section>
  );
}

/** Shows the outline of a page while it loads, then its content or why there is none. */
export function Loaded<T>({ from: { data, error }, children }: { from: Loadable<T>; children: (data: T) => Children }) {
  if (data)
    return (
      <>
        {error && (
          <Notice tone="warning">
            This page is out of date: <Prose text={error.message} />
          </Notice>
        )}
        {children(data)}
      </>
    );
  if (!error) return <Outline />;

  return (
    <div class="card empty" role="alert">
      <h1>{{ 403: "Not allowed", 404: "Not found" }[error.status] ?? "This page cannot be shown"}</h1>
      <p>
        <Prose text={error.message} />
      </p>
      <div class="controls">
        <button onClick={() => location.reload()}>Reload</button>
        <a class="button" href="#/">
          Go to the overview
        </a>
      </div>
    </div>
  );
}

export function Outline() {
  return (
    <div class="outline" role="status">
      <span class="unseen">Loading</span>
      <div />
      <div />
      <div />
    </div>
  );
}

/** Says what belongs in an empty place, and which command puts it there. */
export function Empty({ title, command, children }: { title: string; command?: string; children?: Children }) {
  return (
    <div class="card empty">
      <strong>{title}</strong>
      {children && <p>{children}</p>}
      {command && <Command text={command} />}
    </div>
  );
}

export function Notice({ tone, children }: { tone: string; children: Children }) {
  return (
    <div class={"notice " + tone} role={tone === "critical" ? "alert" : "status"}>
      <Icon name={tone} />
      <div>{children}</div>
    </div>
  );
}

/** A line about one row of a table. Its text is as for Prose. */
export function Remark({ tone, text, children }: { tone: string; text?: string; children?: Children }) {
  return (
    <div class={"remark " + tone}>
      <Icon name={tone} />
      <div>{text ? <Prose text={text} /> : children}</div>
    </div>
  );
}

export function ErrorNotice({ error }: { error?: Failure }) {
  return error ? (
    <Notice tone="critical">
      <Prose text={error.message} />
    </Notice>
  ) : null;
}

/** Names the nodes that a result lacks. */
export function MissingNodes({ nodes }: { nodes: Maybe<{ Node: string; Why: string }[]> }) {
  if (!nodes?.length) return null;

  const named = nodes.slice(0, 3).map((node) => `${node.Node} (${node.Why})`);
  const more = nodes.length - named.length;
  return (
    <Notice tone="warning">
      Missing from this result: {named.join(", ")}
      {more > 0 && ` and ${more} more`}
    </Notice>
  );
}

/** Shows a message of the server, with what stands in backticks as code. */
export function Prose({ text }: { text: string }) {
  return <span class="prose">{text.split(/`([^`]+)`/).map((part, i) => (i % 2 ? <code>{part}</code> : part))}</span>;
}

export function CopyButton({ text, label = "Copy" }: { text: string; label?: string }) {
  const [result, setResult] = useState("");
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => setResult("Copied"),
      () => setResult("Not copied"),
    );
  return (
    <button type="button" aria-live="polite" onClick={copy} onBlur={() => setResult("")}>
      {result || label}
    </button>
  );
}

export function Command({ text }: { text: string }) {
  return (
    <div class="command">
      <code>{text}</code>
      <CopyButton text={text} />
    </div>
  );
}

const statesByTone = {
  good: ["ok", "up", "running", "ready", "done", "complete"],
  warning: [
    "warning",
    "degraded",
    "restarting",
    "update paused",
    "rolled back",
    "rebooting",
    "stuck",
    "unknown",
    "pending",
    "disconnected",
    "disk full",
    "holds data",
  ],
  critical: ["critical", "down", "failing", "failed", "rejected", "orphaned"],
  idle: [
    "stopped",
    "shutdown",
    "remove",
    "removed",
    "scheduled",
    "suspended",
    "drained",
    "paused",
    "asleep",
    "partly asleep",
  ],
};

export function toneOf(state: string): string {
  return Object.entries(statesByTone).find(([, states]) => states.includes(state))?.[0] ?? "busy";
}

export function Badge({ state, tone = toneOf(state) }: { state: string; tone?: string }) {
  return (
    <span class={"badge " + tone}>
      <Icon name={tone} />
      {state}
    </span>
  );
}

export function Ago({ time }: { time: Maybe<string> }) {
  const ms = Date.parse(time ?? "");
  if (!(ms > 0)) return null; // Go's zero time
  return (
    <time dateTime={time!} title={dateTime(ms)}>
      {duration(now() - ms)} ago
    </time>
  );
}

interface MeterProps {
  label?: string;
  used: Maybe<number>;
  size: Maybe<number>;
  /** It shows progress, so that being nearly full is no warning. */
  plain?: boolean;
}

export function Meter({ label, used, size, plain }: MeterProps) {
  const share = used == null || !size ? undefined : used / size;
  return (
    <div class="meter">
      {label && <span>{label}</span>}
      <div>
        <div
          class={!plain && share && share > 0.85 ? "warning" : "busy"}
          style={{ width: percent(Math.min(share ?? 0, 1)) }}
        />
      </div>
      <span>{percent(share)}</span>
    </div>
  );
}

/** Lists names with their values, leaving out those without one. */
export function Facts({ of }: { of: [string, Children][] }) {
  return (
    <dl class="card facts">
      {of.map(([name, value]) =>
        value ? (
          <div>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ) : null,
      )}
    </dl>
  );
}

/** Edits the parameter "filter" of the page's address, and returns to the first page of the results. */
export function Filter({ label }: { label: string }) {
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      value={useParams().filter ?? ""}
      onInput={(event) => setParams({ filter: event.currentTarget.value, offset: "" })}
    />
  );
}
