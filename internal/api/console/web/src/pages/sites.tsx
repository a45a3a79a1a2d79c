// What the edge serves. The page changes nothing, but shows the commands that do.

import { capitalize, compareText, count, dateTime, duration, integer, matches, sum } from "../format";
import { now, useStatus, useView } from "../live";
import { Badge, type Children, Empty, Filter, Loaded, Page, Remark, Section } from "../parts/basics";
import { accessLogLink, figureColumns, isAlarming, RequestNotices, useRequests } from "../parts/requests";
import { isServiceName, PortAddress, ServiceLinks } from "../parts/services";
import { type Column, Table } from "../parts/table";
import { link, useParams } from "../router";
import type { EdgeNode, EdgeRoute, ServiceRequests, Sites, Stack } from "../wire";

type Row = EdgeRoute & { key: string; figures?: Partial<ServiceRequests> };

/** Reports whether a route's host is one name, and no wildcard or pattern. */
const isNamed = (host: string) => !/^[*~]/.test(host);

function Address(site: Row) {
  return (
    <>
      <AddressLink {...site} /> {site.InMaintenance && <Badge state="maintenance" tone="warning" />}{" "}
      {site.RequiresSignIn && <Badge state="team sign-in" tone="good" />}
    </>
  );
}

function AddressLink({ Host, Path, Certificate }: Row) {
  const path = Path === "/" ? "" : Path;
  if (!isNamed(Host)) return <strong>{Host === "*" ? "any host " + path : `${Host} ${path}`}</strong>;

  const first = /^\/[^,*~]*/.exec(Path)?.[0] ?? "/";
  const url = `${Certificate === "none" ? "http" : "https"}://${Host.includes(":") ? `[${Host}]` : Host}${first}`;
  return (
    <a href={url} target="_blank">
      {Host}
      {path}
    </a>
  );
}

function Certificate({ Certificate: state, CertificateSource, CertificateProblem, Issuer, NotAfter, NextOrder }: Row) {
  if (state === "none") return <span class="muted">HTTP only</span>;

  const usualTone = { valid: "good", waiting: "busy" }[state] ?? "warning";
  const tone = state === "expired" ? "critical" : CertificateProblem ? "warning" : usualTone;
  const source = { own: "custom" + (Issuer ? ", issued by " + Issuer : ""), ordered: "automatic (ACME)" }[
    CertificateSource ?? ""
  ];
  const next = NextOrder && `${CertificateProblem ? "next try" : "renewal"} ${timeUntil(NextOrder)}`;
  return (
    <div>
      <Badge state={state} tone={tone} />{" "}
      {NotAfter && (
        <time dateTime={NotAfter} title={dateTime(NotAfter)}>
          {state === "expired" ? "on" : "until"} {dateTime(NotAfter).slice(0, 10)}
        </time>
      )}
      <p class="muted">{[source, next].filter(Boolean).join(", ")}</p>
    </div>
  );
}

function timeUntil(time: string): string {
  const left = Date.parse(time) - now();
  return left > 0 ? "in " + duration(left) : "due";
}

const isDown = (site: Row) => site.Running === 0 && site.Desired > 0;

function Tasks(site: Row) {
  if (!isServiceName(site.Service)) return null;

  const text = `${integer(site.Running)}/${integer(site.Desired)}`;
  return isDown(site) ? <Badge state={text + " tasks"} tone="critical" /> : text;
}

const columns: Column<Row>[] = [
  { title: "Site", cell: Address, sort: (site) => site.Host },
  { title: "Service", kind: "text", cell: (site) => <ServiceLinks names={servicesOf(site)} /> },
  { title: "Tasks", cell: Tasks },
  ...figureColumns<Row>((site) => site.figures, ["P95"], true),
  { title: "Certificate", kind: "text", cell: Certificate },
  {
    title: "Actions",
    kind: "actions",
    cell: ({ Host, Path, Service }) => (
      <a class="button" aria-label={`Log of ${Host}${Path}`} href={accessLogLink(Service, isNamed(Host) ? Host : "")}>
        Log
      </a>
    ),
  },
];

const servicesOf = (site: EdgeRoute) => site.Service.split(",").filter(Boolean);

/** Returns the requests of a route's services. Of several, the slowest gives the latency. */
function addUp(services: ServiceRequests[]): Row["figures"] {
  if (services.length < 2) return services[0];

  const requests = sum(services, (s) => s.Requests)!;
  return {
    PerSecond: sum(services, (s) => s.PerSecond),
    ErrorShare: requests ? sum(services, (s) => s.Errors)! / requests : null,
    P95: requests ? Math.max(...services.map((s) => s.P95 ?? 0)) : null,
  };
}

/** The certificate's problem is also the start of one of the route's, which a viewer does not get. */
function listProblems({ Problems = [], CertificateProblem: own }: EdgeRoute): string[] {
  return own ? [...Problems.filter((text) => !text.startsWith(own)), own] : Problems;
}

const markCommands = (text: string) => text.replace(/'(shoal [^']+)'/g, "`$1`");
const listRemarks = (site: Row) =>
  listProblems(site).map((text) => <Remark tone="warning" text={markCommands(text)} />);
const isTroubled = (site: Row) =>
  isDown(site) ||
  isAlarming(site.figures?.ErrorShare) ||
  site.Certificate === "expired" ||
  listProblems(site).length > 0;

const nodeColumns: Column<EdgeNode>[] = [
  { title: "Node", cell: (n) => <a href={link("node", n.ID)}>{n.Hostname}</a> },
  {
    title: "State",
    kind: "text",
    cell: (n) => (n.Problem ? <Remark tone="critical" text={capitalize(n.Problem)} /> : <Badge state="ready" />),
  },
];

function EdgeNodes({ nodes }: { nodes: EdgeNode[] }) {
  return (
    <Section title="Reverse proxy nodes">
      <Table
        label="Reverse proxy nodes"
        pageSize={10}
        columns={nodeColumns}
        rows={nodes.toSorted((a, b) => +Boolean(b.Problem) - +Boolean(a.Problem))}
        rowKey={(n) => n.ID}
        empty={<Empty title="No node matches the reverse proxy's placement constraints" />}
      />
    </Section>
  );
}

function NoSites({ enabled, admin }: { enabled: boolean; admin?: boolean }) {
  if (enabled) {
    return (
      <Empty title="No sites yet" command="shoal service update --http www.example.org SERVICE">
        Give a service a host name, and its requests and certificate appear here.
      </Empty>
    );
  }

  return (
    <Empty
      title="The reverse proxy is disabled"
      command={admin ? "shoal edge enable --email ops@example.org" : undefined}
    >
      The edge, Shoal's reverse proxy, serves your services by host name, with HTTPS.
      {!admin && " An admin can enable it."}
    </Empty>
  );
}

function Content({ Enabled, Sites, Nodes, Warnings }: Sites) {
  const { filter } = useParams();
  const admin = useStatus()?.Admin;
  const routes = Object.entries(Sites ?? {});
  const requests = useRequests(routes.length > 0 && "requests");
  const byName = new Map(requests.data?.Services?.map((s) => [s.Name, s]));

  const all = routes
    .map(([key, site]): Row => ({ ...site, key, figures: addUp(servicesOf(site).flatMap((s) => byName.get(s) ?? [])) }))
    .sort((a, b) => +isTroubled(b) - +isTroubled(a) || compareText(a.key, b.key));
  const troubled = all.filter(isTroubled).length;
  const summary: Children = all.length > 0 && (
    <>
      <span>{count(all.length, "site")}</span>
      {troubled > 0 && <Badge state={integer(troubled) + " with a problem"} tone="warning" />}
      <span>Request metrics cover the whole service over the last minute.</span>
    </>
  );

  return (
    <Page title="Sites" summary={summary} actions={all.length > 0 && <Filter label="Filter sites" />}>
      <RequestNotices {...requests} />
      <Table
        label="Sites"
        columns={columns}
        rows={all.filter((site) => matches(filter, site.Host + site.Path, site.Service, site.Certificate))}
        rowKey={(site) => site.key}
        remarks={listRemarks}
        empty={
          all.length > 0 ? <Empty title={`No site matches "${filter}"`} /> : <NoSites enabled={Enabled} admin={admin} />
        }
      />
      {Warnings?.map((text) => (
        <Remark tone="warning" text={text} />
      ))}
      {admin && Enabled && <EdgeNodes nodes={Nodes ?? []} />}
    </Page>
  );
}

const addressColumns: Column<Row>[] = [
  { title: "Address", cell: Address },
  { title: "Service", kind: "text", cell: (site) => <ServiceLinks names={servicesOf(site)} /> },
  { title: "Certificate", kind: "text", cell: Certificate },
];

/** Lists the host names and the published ports of a stack, on the stack's page. */
export function AddressesSection({ stack }: { stack: Stack }) {
  const view = useView<Sites>("sites").data;
  const services = Object.values(stack.Services ?? {});
  const rows = Object.entries(view?.Sites ?? {})
    .map(([key, site]): Row => ({ ...site, key }))
    .filter((site) => services.some((s) => servicesOf(site).includes(s.Name)))
    .sort((a, b) => compareText(a.key, b.key));
  const ports = Object.entries(stack.Addresses ?? {}).flatMap(([service, addresses]) =>
    (addresses ?? []).map((address) => ({ service, address })),
  );
  const lacksProxy = view?.Enabled === false && services.some((s) => s.URLs);
  if (rows.length + ports.length === 0 && !lacksProxy) return null;

  return (
    <Section title="Addresses">
      <Table
        label="Addresses"
        columns={addressColumns}
        rows={rows}
        rowKey={(site) => site.key}
        pageSize={10}
        remarks={listRemarks}
      />
      {lacksProxy && (
        <Remark
          tone="warning"
          text="The stack's host names do not work, because the reverse proxy is disabled. An admin can enable it with `shoal edge enable`."
        />
      )}
      <Table
        label="Published ports"
        columns={[
          { title: "Published port", cell: (p) => <PortAddress address={p.address} /> },
          { title: "Service", kind: "text", cell: (p) => <ServiceLinks names={[p.service]} /> },
        ]}
        rows={ports}
        rowKey={(p) => p.service + p.address}
        pageSize={10}
      />
    </Section>
  );
}

export function SitesPage() {
  return <Loaded from={useView<Sites>("sites")}>{(view) => <Content {...view} />}</Loaded>;
}
