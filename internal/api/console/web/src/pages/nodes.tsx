import { Failure } from "../api";
import { bytes, count, dateTime, integer, matches, sortedByName } from "../format";
import { useStatus, useView } from "../live";
import { type Action, ActionButtons } from "../parts/action";
import { Badge, Command, Empty, Facts, Filter, Loaded, Meter, Notice, Page } from "../parts/basics";
import { Dialog, openDialog } from "../parts/dialog";
import { TextField } from "../parts/form";
import { Usage } from "../parts/graph";
import { Problems } from "../parts/problems";
import { type Column, Table } from "../parts/table";
import { Tasks } from "../parts/tasks";
import { link, useParams } from "../router";
import type { Join, Node, NodeRow, Overview } from "../wire";
import { nodeRole, nodeState } from "./overview";
import { VolumesSection } from "./volumes";

function meterColumn(used: "CPU" | "Memory" | "Disk", size: "Cores" | "MemorySize" | "DiskSize"): Column<NodeRow> {
  return {
    title: used,
    kind: "number",
    cell: (n) => <Meter used={n[used]} size={n[size]} />,
    sort: (n) => (n[used] ?? 0) / (n[size] || Infinity),
  };
}

const columns: Column<NodeRow>[] = [
  {
    title: "Node",
    cell: (n) => (
      <>
        <a href={link("node", n.ID)}>{n.Name}</a>
        <p class="muted">{n.Address}</p>
      </>
    ),
    sort: (n) => n.Name,
  },
  { title: "State", cell: (n) => <Badge state={nodeState(n)} />, sort: nodeState },
  { title: "Role", cell: nodeRole, sort: nodeRole },
  { title: "Tasks", kind: "number", cell: (n) => integer(n.Running), sort: (n) => n.Running },
  meterColumn("CPU", "Cores"),
  meterColumn("Memory", "MemorySize"),
  meterColumn("Disk", "DiskSize"),
  { title: "Version", kind: "text", cell: (n) => n.Version, sort: (n) => n.Version },
];

function JoinDialog() {
  return (
    <Dialog title="Add a node">
      <Loaded from={useView<Join>("join")}>
        {(join) => (
          <>
            <p>
              Run this command on a machine where Shoal is installed. Keep the token secret, because anyone who has it
              can join the swarm.
            </p>
            <Command text={join.Worker} />
            <details>
              <summary>As a manager</summary>
              <Command text={join.Manager} />
            </details>
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

export function NodesPage() {
  const { filter } = useParams();
  const admin = useStatus()?.Admin;
  const selected = (n: NodeRow) => matches(filter, n.Name, n.Address, n.Role, nodeState(n), n.Version);

  return (
    <Loaded from={useView<Overview>("overview")}>
      {({ Nodes }) => (
        <Page
          title="Nodes"
          actions={
            <>
              <Filter label="Filter nodes" />
              {admin && (
                <button class="primary" onClick={() => openDialog(<JoinDialog />)}>
                  Add a node
                </button>
              )}
            </>
          }
        >
          <Table
            label="Nodes"
            columns={columns}
            rows={sortedByName(Nodes).filter(selected)}
            rowKey={(n) => n.ID}
            empty={
              <Empty title={filter ? `No node matches "${filter}"` : "To see nodes, you need a role for all stacks"} />
            }
          />
        </Page>
      )}
    </Loaded>
  );
}

function parseLabels(text: string): Record<string, string> {
  const labels = new Map<string, string>();
  for (const line of text.split("\n").filter((line) => line.trim())) {
    const [, key, value = ""] = /^([^=\s]+)\s*(?:=\s*(.*))?$/.exec(line.trim()) ?? [];
    if (!key) throw new Failure(`"${line.trim()}" is not a label: write it as key=value.`);
    if (labels.has(key)) throw new Failure(`The label "${key}" is given twice.`);
    labels.set(key, value);
  }

  return Object.fromEntries(labels);
}

const formatLabels = (node: Node) =>
  Object.entries(node.Labels ?? {})
    .map(([key, value]) => `${key}=${value}`)
    .join("\n");

function nodeActions(node: Node): Action[] {
  const action = (name: string, verb: string): Action => ({
    name,
    verb,
    title: `${verb} ${node.Name}`,
    target: node.ID,
  });
  const actions: Action[] = [
    {
      ...action("label", "Label"),
      fields: (
        <TextField label="Labels" name="labels" hint="One key=value per line." defaultValue={formatLabels(node)} />
      ),
      read: (values) => ({ Labels: parseLabels(values.labels) }),
    },
  ];

  if (node.Availability !== "active") actions.push(action("activate", "Activate"));
  if (node.Availability !== "drain") actions.push({ ...action("drain", "Drain"), danger: true });
  return actions;
}

function NodeDetails({ node: n }: { node: Node }) {
  const admin = useStatus()?.Admin;
  return (
    <Page
      title={n.Name}
      crumbs={[["Nodes", link("nodes")]]}
      summary={
        <>
          <Badge state={nodeState(n)} />
          <span>{nodeRole(n)}</span>
          <span>{n.Address}</span>
        </>
      }
      actions={
        <>
          <a class="button" href={link("logs", "", { q: "node:" + n.Name })}>
            Logs
          </a>
          {admin && (
            <a class="button" href={link("disk", n.ID)}>
              Disk usage
            </a>
          )}
          <ActionButtons actions={nodeActions(n)} can={n.Can} />
        </>
      }
    >
      <Problems list={n.Problems} />
      {n.Drain === "draining" && (
        <Notice tone="warning">Tasks or volumes are still leaving this node. Do not switch it off yet.</Notice>
      )}
      <Facts
        of={[
          ["Machine", `${count(n.Cores, "core")}, ${bytes(n.MemorySize)} of memory, ${n.Platform}`],
          ["Disk in use", n.DiskSize && `${bytes(n.Disk)} of ${bytes(n.DiskSize)}`],
          ["Certificate", n.CertifiedUntil && `valid until ${dateTime(n.CertifiedUntil)}, renewed automatically`],
          ["Version", n.Version],
          ["Labels", formatLabels(n)],
          ["ID", n.ID],
        ]}
      />
      <Usage of="nodes" id={n.ID} limits={{ Cores: n.Cores, Memory: n.MemorySize }} />
      <Tasks of={n} onOneNode />
      <VolumesSection includes={(v) => v.HomeID === n.ID} />
    </Page>
  );
}

export function NodePage({ name }: { name: string }) {
  return <Loaded from={useView<Node>("node/" + name)}>{(node) => <NodeDetails node={node} />}</Loaded>;
}
