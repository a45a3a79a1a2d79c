import { bytes, cores, count, integer, sortedByName, sum } from "../format";
import { live, useObstacle, useView } from "../live";
import { Badge, type Children, Loaded, Meter, Page, Section, toneOf } from "../parts/basics";
import { Problems } from "../parts/problems";
import { Services } from "../parts/services";
import { link } from "../router";
import type { NodeRow, Overview, ServiceRow } from "../wire";

const maxNodeCards = 10;
const maxSquares = 36;

export function nodeState(node: NodeRow): string {
  if (node.State !== "ready") return node.State;
  if (node.Drain) return node.Drain;
  if (node.DiskFull) return "disk full";
  return node.Availability === "pause" ? "paused" : "ready";
}

export const nodeRole = (node: NodeRow) => (node.Leader ? "leader" : node.Role);

function TaskSquares({ node: { Failed, Starting, Running } }: { node: NodeRow }) {
  const total = Failed + Starting + Running;
  const label = `${count(Running, "task")} running, ${Starting} starting, ${Failed} failed`;
  const tone = (i: number) => (i < Failed ? "critical" : i < Failed + Starting ? "busy" : "good");

  return (
    <div class="squares" role="img" aria-label={label} title={label}>
      {Array.from({ length: Math.min(total, maxSquares) }, (_, i) => (
        <i class={tone(i)} />
      ))}
      {total > maxSquares && <small>+{integer(total - maxSquares)}</small>}
      {total === 0 && <small>no tasks</small>}
    </div>
  );
}

function NodeCard({ node }: { node: NodeRow }) {
  const state = nodeState(node);
  return (
    <li class={node.State === "ready" ? "card node" : "card node lost"} data-row>
      <div class="heading">
        <a href={link("node", node.ID)} title={node.Name}>
          {node.Name}
        </a>
        {state === "ready" ? <small>{nodeRole(node)}</small> : <Badge state={state} />}
      </div>
      {node.State === "ready" ? (
        <>
          <TaskSquares node={node} />
          <Meter label="CPU" used={node.CPU} size={node.Cores} />
          <Meter label="Memory" used={node.Memory} size={node.MemorySize} />
        </>
      ) : (
        <small>No metrics while the node is unreachable.</small>
      )}
    </li>
  );
}

function NodeCards({ nodes }: { nodes: NodeRow[] }) {
  const troubled = (node: NodeRow) => (node.State !== "ready" ? 2 : +(node.DiskFull || node.Failed > 0));
  const tooMany = nodes.length > maxNodeCards;
  const shown = tooMany ? nodes.toSorted((a, b) => troubled(b) - troubled(a)).slice(0, maxNodeCards) : nodes;

  return (
    <Section
      title="Nodes"
      actions={
        tooMany && (
          <a class="button" href={link("nodes")}>
            All {count(nodes.length, "node")}
          </a>
        )
      }
    >
      <ul class="nodes">
        {shown.map((node) => (
          <NodeCard key={node.ID} node={node} />
        ))}
      </ul>
    </Section>
  );
}

function Total({ title, value, of }: { title: string; value: string; of: Children }) {
  return (
    <div>
      <dt>{title}</dt>
      <dd>
        <b>{value}</b> <span>of {of}</span>
      </dd>
    </div>
  );
}

function Totals({ nodes, services }: { nodes: NodeRow[]; services: ServiceRow[] }) {
  const ready = nodes.filter((node) => node.State === "ready");
  const lasting = services.filter((service) => !service.Mode.endsWith("-job"));

  return (
    <dl class="card totals">
      <Total title="Nodes ready" value={integer(ready.length)} of={integer(nodes.length)} />
      <Total
        title="Tasks running"
        value={integer(sum(lasting, (s) => s.Running) ?? 0)}
        of={integer(sum(lasting, (s) => s.Desired) ?? 0)}
      />
      <Total
        title="Cores in use"
        value={cores(sum(ready, (n) => n.CPU))}
        of={integer(Math.round(sum(ready, (n) => n.Cores) ?? 0))}
      />
      <Total
        title="Memory in use"
        value={bytes(sum(ready, (n) => n.Memory))}
        of={bytes(sum(ready, (n) => n.MemorySize))}
      />
    </dl>
  );
}

export function NewStackButton({ overview }: { overview: Overview }) {
  return overview.Can?.includes("deploy") ? (
    <a class="button primary" href={link("edit")}>
      New stack
    </a>
  ) : null;
}

/** Says "All is well" only if no row is in trouble: one that is drained or exempt from alerts is no problem. */
function headline(problems: number, outdated: boolean, states: string[]): string {
  if (problems > 0) return `${count(problems, "problem")} ${problems === 1 ? "needs" : "need"} attention`;
  if (outdated) return "Last known state";
  if (states.includes("draining")) return "A node is draining";
  return states.some((state) => ["warning", "critical"].includes(toneOf(state)))
    ? "Nothing needs attention"
    : "All is well";
}

function Content({ overview }: { overview: Overview }) {
  const nodes = sortedByName(overview.Nodes);
  const services = Object.values(overview.Services ?? {});
  const outdated = Boolean(useObstacle() || live.value.errors?.overview);
  const states = [...nodes.map(nodeState), ...services.map((service) => service.State)];

  return (
    <Page
      tab="Overview"
      title={headline((overview.Problems?.length ?? 0) + overview.MoreProblems, outdated, states)}
      actions={<NewStackButton overview={overview} />}
    >
      <Problems list={overview.Problems} omitted={overview.MoreProblems} />
      {nodes.length > 0 && <Totals nodes={nodes} services={services} />}
      {nodes.length > 0 && <NodeCards nodes={nodes} />}
      <Services services={services} />
    </Page>
  );
}

export function OverviewPage() {
  return <Loaded from={useView<Overview>("overview")}>{(overview) => <Content overview={overview} />}</Loaded>;
}
