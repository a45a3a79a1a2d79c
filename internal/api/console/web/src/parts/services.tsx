// The table of services, with their usage now or over a range of time.

import { useMemo } from "preact/hooks";
import { bytes, compareText, cores, count, type Format, integer, matches, type Maybe } from "../format";
import { link, useParams } from "../router";
import type { Restarts, ServiceRow, UsageSeries } from "../wire";
import { Badge, Empty, ErrorNotice, Filter, MissingNodes, Remark, Section } from "./basics";
import { highest, RangePicker, tracePaths, useMetrics } from "./range";
import { type Column, Table } from "./table";

type Row = ServiceRow & { history?: UsageSeries };

function Sparkline({ values }: { values: Maybe<Maybe<number>[]> }) {
  return useMemo(() => {
    if (!values) return null;

    const { line, area } = tracePaths(values, Math.max(highest(values), 0.05)); // an idle service stays flat
    return (
      <svg class="trace sparkline" viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
        <path class="area" d={area} />
        <path d={line} />
      </svg>
    );
  }, [values]);
}

/** Shows an image without its registry and path, which rarely tell two rows apart. */
export function ImageName({ image }: { image: string }) {
  return (
    <span class="muted" title={image}>
      {image.split("/").at(-1)}
    </span>
  );
}

export function SiteLink({ url }: { url: string }) {
  return (
    <a href={url} target="_blank">
      {url.replace(/^https?:\/\//, "")}
    </a>
  );
}

/** Shows where a published port answers, as a link if the server has made it a URL. */
export function PortAddress({ address }: { address: string }) {
  return /^https?:\/\/\S+$/.test(address) ? <SiteLink url={address} /> : <span>{address}</span>;
}

/** Tells a name from what the server puts in its place, such as "(console)" or "(another stack's)". */
export const isServiceName = (text: string) => /^\w[^()]*$/.test(text);

/** Links to the first services of a list. */
export function ServiceLinks({ names }: { names: string[] }) {
  if (names.length === 0) return <span class="muted">none</span>;

  const shown = names.slice(0, names.length > 3 ? 2 : 3);
  return (
    <span class="names">
      {shown.map((name) => (isServiceName(name) ? <a href={link("service", name)}>{name}</a> : <span>{name}</span>))}
      {names.length > shown.length && <span>and {integer(names.length - shown.length)} more</span>}
    </span>
  );
}

export const countRestarts = ({ Count, AtLeast }: Restarts) =>
  `failed ${AtLeast ? "at least " : ""}${Count === 2 ? "twice" : integer(Count) + " times"} in 10 min`;

const restartRemarks = ({ Restarts }: Row) => [
  Restarts && <Remark tone="warning" text={`A task ${countRestarts(Restarts)}. Last: ${Restarts.Error}`} />,
];

function ServiceLink({ row }: { row: Row }) {
  const { since, until } = useParams();
  if (row.State === "removed") return <>{row.Name}</>;
  return <a href={link("service", row.Name, { since, until })}>{row.Name}</a>;
}

const commonColumns: Column<Row>[] = [
  { title: "Service", cell: (s) => <ServiceLink row={s} />, sort: (s) => s.Name },
  { title: "State", cell: (s) => <Badge state={s.State} /> },
  { title: "Tasks", cell: (s) => `${integer(s.Running)}/${integer(s.Desired)}` },
];

function listPorts(ports: string[]): string {
  const listed = ports
    .slice(0, 2)
    .map((port) => port.replace("/tcp", ""))
    .join(", ");
  return ports.length > 2 ? `${listed} and ${ports.length - 2} more` : listed;
}

const currentColumns: Column<Row>[] = [
  { title: "Image", kind: "text", cell: (s) => <ImageName image={s.Image} /> },
  { title: "Published", kind: "text", cell: (s) => (s.URLs ? <SiteLink url={s.URLs[0]} /> : listPorts(s.Ports ?? [])) },
  { title: "Cores", kind: "number", cell: (s) => cores(s.CPU), sort: (s) => s.CPU },
  { title: "Memory", kind: "number", cell: (s) => bytes(s.Memory), sort: (s) => s.Memory },
];

function summaryColumn(title: string, measure: string, format: Format): Column<Row> {
  const value = (s: Row) => s.history?.Summary[measure];
  return { title, kind: "number", cell: (s) => format(value(s)), sort: value };
}

const rangeColumns = [
  summaryColumn("Mean cores", "cpu", cores),
  summaryColumn("Peak cores", "cpu_peak", cores),
  summaryColumn("Mean memory", "memory", bytes),
  summaryColumn("Peak memory", "memory_peak", bytes),
];

/** Returns the services with their history, and those of which only the history is left. */
function joinHistory(services: ServiceRow[], series: UsageSeries[]): Row[] {
  const rows = new Map<string, Row>(services.map((service) => [service.ID, service]));
  for (const history of series) {
    const { ID, Name, Stack = "" } = history;
    const row = rows.get(ID) ?? { ID, Name, Stack, State: "removed", Mode: "", Image: "", Running: 0, Desired: 0 };
    rows.set(ID, { ...row, history });
  }

  return [...rows.values()].sort((a, b) => compareText(a.Stack, b.Stack) || compareText(a.Name, b.Name));
}

export function Services({ services, stack }: { services: ServiceRow[]; stack?: string }) {
  const { since, filter, sort = "" } = useParams();
  const measure = /memory/i.test(sort) ? "memory" : "cpu";
  const { data, error } = useMetrics({ of: "services", measure, points: "30" }, 30_000);

  const rows = joinHistory(services, data?.Series ?? [])
    .filter((s) => (since || s.State !== "removed") && (!stack || s.Stack === stack))
    .filter((s) => matches(filter, s.Name, s.Image, s.State, s.Ports?.join(" "), s.URLs?.join(" ")));
  const trend: Column<Row> = {
    title: (measure === "cpu" ? "CPU" : "Memory") + (since ? " trend" : ", 1 h"),
    kind: "number",
    cell: (s) => <Sparkline values={s.history?.Values?.[measure]} />,
  };
  const heading = (name: string) => (
    <>
      {name ? <a href={link("stack", name)}>{name}</a> : <strong>Without a stack</strong>}{" "}
      <small>{count(rows.filter((s) => s.Stack === name).length, "service")}</small>
    </>
  );

  return (
    <Section
      title="Services"
      actions={
        <>
          <Filter label="Filter services" />
          <RangePicker unset="Now" />
        </>
      }
    >
      {since && <ErrorNotice error={error} />}
      {since && <MissingNodes nodes={data?.Missing} />}
      <Table
        label="Services"
        rows={rows}
        rowKey={(s) => s.ID}
        columns={[...commonColumns, ...(since ? rangeColumns : currentColumns), trend]}
        remarks={restartRemarks}
        groups={stack ? undefined : { of: (s) => s.Stack, heading }}
        empty={
          filter ? (
            <Empty title={`No service matches "${filter}"`} />
          ) : (
            <Empty title="No services yet" command={stack ? undefined : "shoal deploy"}>
              The services of a Compose file appear here after you deploy it.
            </Empty>
          )
        }
      />
    </Section>
  );
}
