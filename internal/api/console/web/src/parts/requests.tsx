// The requests that the edge counts: now by version, and their history.

import type { Loadable } from "../api";
import { integer, latency, type Maybe, perSecond, share } from "../format";
import { usePolledView } from "../live";
import { link } from "../router";
import type { RequestFigures, Requests, Service, UsageResult, UsageSeries, VersionRequests } from "../wire";
import { Badge, Empty, MissingNodes, Notice, Outline, Prose, Section } from "./basics";
import { findMarks, Graph, type Kind } from "./graph";
import { RangePicker, useMetrics } from "./range";
import { isServiceName } from "./services";
import { type Column, Table } from "./table";

/** Reports whether a share of errors reaches that of the alert service-errors. */
export const isAlarming = (errorShare: Maybe<number>) => (errorShare ?? 0) >= 0.05;

export const useRequests = (view: string | false) => usePolledView<Requests>(view, 5000);

export function accessLogLink(service: string, host = ""): string {
  const terms = ["stream:access", isServiceName(service) && "service:" + service, host && "host=" + host];
  return link("logs", "", { q: terms.filter(Boolean).join(" ") });
}

export function RequestNotices({ data, error }: Loadable<Requests>) {
  return (
    <>
      {error && (
        <Notice tone="warning">
          The requests cannot be shown: <Prose text={error.message} />
        </Notice>
      )}
      <MissingNodes nodes={data?.Missing} />
    </>
  );
}

export function ErrorShare({ value }: { value: Maybe<number> }) {
  return isAlarming(value) ? <strong class="alarming">{share(value)}</strong> : <>{share(value)}</>;
}

export function figureColumns<T>(
  of: (row: T) => Maybe<Partial<RequestFigures>>,
  percentiles: ("P50" | "P95" | "P99")[],
  sortable = false,
): Column<T>[] {
  const column = (title: string, key: keyof RequestFigures, cell: Column<Maybe<number>>["cell"]): Column<T> => ({
    title,
    kind: "number",
    cell: (row) => cell(of(row)?.[key]),
    sort: sortable ? (row) => of(row)?.[key] : undefined,
  });

  return [
    column("Requests", "PerSecond", perSecond),
    column("Errors", "ErrorShare", (value) => <ErrorShare value={value} />),
    ...percentiles.map((key) => column(key.toLowerCase(), key, latency)),
  ];
}

function Version({ Version, Current, Canary }: VersionRequests) {
  if (!Version) return <span class="muted">not sent to a task</span>;
  return (
    <>
      <code>{Version}</code> {Canary ? <Badge state="canary" /> : Current && <small>current</small>}
    </>
  );
}

const versionColumns: Column<VersionRequests>[] = [
  { title: "Version", cell: Version },
  { title: "Tasks", kind: "number", cell: (v) => integer(v.Tasks) },
  ...figureColumns<VersionRequests>((v) => v, ["P50", "P95", "P99"]),
];

const kinds: Kind[] = [
  { title: "Requests", format: perSecond, floor: 1, lines: { requests: "all tasks" } },
  { title: "Errors", format: share, floor: 0.01, ceiling: 1, lines: { error_share: "all tasks" } },
  { title: "Latency", format: latency, floor: 0.002, lines: { p95: "p95", p50: "p50" } },
];

const measure = "requests,error_share,p50,p95";

/** Adds the canaries' values to a service's series, as "canary_" and the measure. */
function withCanaries(result: UsageResult, series: UsageSeries, canaries: Maybe<UsageResult>): UsageSeries | undefined {
  const theirs = canaries?.Series?.[0];
  if (!theirs?.Summary.requests || canaries!.Step !== result.Step) return;

  // The two queries may lie a step apart.
  const shift = Math.round((Date.parse(result.Start) - Date.parse(canaries!.Start)) / 1000 / result.Step);
  const merged = { ...series, Values: { ...series.Values }, Summary: { ...series.Summary } };
  for (const [name, values] of Object.entries(series.Values ?? {})) {
    merged.Values["canary_" + name] = values.map((_, i) => theirs.Values?.[name]?.[i + shift] ?? null);
    merged.Summary["canary_" + name] = theirs.Summary[name];
  }
  return merged;
}

function Graphs({ ID, Deploys }: Service) {
  const { data, error } = useMetrics({ of: "services", name: ID, measure, points: "120" });
  const canaries = useMetrics({ of: "canaries", name: ID, measure, points: "120" }).data;
  const series = data?.Series?.[0];
  if (!data) return error ? null : <Outline />; // the graphs of usage show the error
  if (series?.Summary.requests == null) return <Empty title="No requests were counted in this range" />;

  const merged = withCanaries(data, series, canaries);
  const addLine = (kind: Kind): Kind => {
    const names = Object.keys(kind.lines);
    return merged && names.length === 1
      ? { ...kind, lines: { ...kind.lines, ["canary_" + names[0]]: "canaries" } }
      : kind;
  };
  return (
    <div class="thirds">
      {kinds.map((kind) => (
        <Graph kind={addLine(kind)} result={data} series={merged ?? series} marks={findMarks(data, Deploys ?? [])} />
      ))}
    </div>
  );
}

export function RequestsSection({ service }: { service: Service }) {
  const requests = useRequests("requests/" + service.ID);
  const versions = requests.data?.Services?.[0]?.Versions ?? [];
  const actions = (
    <>
      <a class="button" href={accessLogLink(service.Name)}>
        Access log
      </a>
      <RangePicker />
    </>
  );

  return (
    <Section title="Requests" actions={actions}>
      <Graphs {...service} />
      <RequestNotices {...requests} />
      {versions.length > 0 && <h3>The last minute, by version</h3>}
      <Table label="Requests by version" columns={versionColumns} rows={versions} rowKey={(v) => v.Version} />
    </Section>
  );
}
