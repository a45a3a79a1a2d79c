// What uses a node's disk, as in `shoal system df`.

import { usePolled } from "../api";
import { bytes, integer } from "../format";
import { useView } from "../live";
import { Facts, Loaded, Notice, Page, Section } from "../parts/basics";
import { type Column, Table } from "../parts/table";
import { link } from "../router";
import type { DiskCategory, DiskReport, Node, StackDiskUsage } from "../wire";

/** Each measurement visits every file on the node. */
const refreshInterval = 600_000;

const categoryColumns: Column<DiskCategory>[] = [
  { title: "Category", cell: (c) => c.Title },
  { title: "Size", kind: "number", cell: (c) => bytes(c.Size) },
  { title: "Limit", kind: "number", cell: (c) => (c.Limit ? bytes(c.Limit) : "") },
  { title: "Inodes", kind: "number", cell: (c) => integer(c.Inodes) },
];

function sizeColumn(title: Exclude<keyof StackDiskUsage, "Stack">): Column<StackDiskUsage> {
  return { title, kind: "number", cell: (s) => bytes(s[title]), sort: (s) => s[title] };
}

const stackColumns: Column<StackDiskUsage>[] = [
  { title: "Stack", cell: (s) => s.Stack || <span class="muted">Shared or no stack</span>, sort: (s) => s.Stack },
  ...(["Volumes", "Images", "Containers", "Logs", "Total"] as const).map(sizeColumn),
  { title: "Inodes", kind: "number", cell: (s) => integer(s.Inodes), sort: (s) => s.Inodes },
];

function Report({ report: r }: { report: DiskReport }) {
  const categories = r.Categories ?? [];
  const total = categories.reduce((sum, c) => sum + c.Size, 0);

  return (
    <>
      {r.LacksInodes && (
        <Notice tone="warning">
          The disk is running out of inodes, because it has too many files. The Inodes columns show where they are.
        </Notice>
      )}
      {r.NextBackup > r.Room && (
        <Notice tone="warning">
          The next backup needs more space than is left. Shoal will delete its caches first, and the backup fails if
          that is not enough.
        </Notice>
      )}
      <Facts
        of={[
          ["Disk in use", `${bytes(r.Used)} of ${bytes(r.Used + r.Free)}`],
          ["Inodes in use", r.UsedInodes && `${integer(r.UsedInodes)} of ${integer(r.UsedInodes + r.FreeInodes)}`],
          ["Data directory", `${bytes(total)} in ${r.DataRoot}`],
          ["Other files", bytes(Math.max(r.Used - total, 0))],
          ["Left until full", bytes(r.Room)],
          ["Next backup needs", r.NextBackup && bytes(r.NextBackup)],
        ]}
      />
      <Section title="By stack">
        <Table label="Disk usage by stack" columns={stackColumns} rows={r.Stacks ?? []} rowKey={(s) => s.Stack} />
      </Section>
      <Section title="By category">
        <Table label="Disk usage by category" columns={categoryColumns} rows={categories} />
      </Section>
    </>
  );
}

export function DiskPage({ name }: { name: string }) {
  const node = useView<Node>("node/" + name).data;
  const crumbs: [string, string][] = [
    ["Nodes", link("nodes")],
    [node?.Name ?? name, link("node", name)],
  ];

  return (
    <Loaded from={usePolled<DiskReport>(name, () => "disk/" + encodeURIComponent(name), refreshInterval)}>
      {(report) => (
        <Page title="Disk usage" crumbs={crumbs}>
          <Report report={report} />
        </Page>
      )}
    </Loaded>
  );
}
