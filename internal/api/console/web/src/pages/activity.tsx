import { dateTime, matches } from "../format";
import { useView } from "../live";
import { Empty, Filter, Loaded, Page } from "../parts/basics";
import { type Column, Table } from "../parts/table";
import { link, useParams } from "../router";
import type { Activity, ActivityEntry } from "../wire";
import { stackCrumbs } from "./service";

function Subject({ entry: { Kind, Name } }: { entry: ActivityEntry }) {
  return (
    <>
      <span class="muted">{Kind}</span>{" "}
      {Name && ["service", "stack", "node"].includes(Kind) ? <a href={link(Kind, Name)}>{Name}</a> : Name}
    </>
  );
}

const columns: Column<ActivityEntry>[] = [
  { title: "Object", cell: (e) => <Subject entry={e} /> },
  { title: "What", kind: "text", cell: (e) => e.What },
  { title: "Who", kind: "text", cell: (e) => e.Who ?? <span class="muted">the swarm</span> },
  { title: "When", kind: "number", cell: (e) => dateTime(e.At).slice(11) },
];

const byDay = {
  of: (e: ActivityEntry) => dateTime(e.At).slice(0, 10),
  heading: (day: string) => <strong>{day}</strong>,
};

export function ActivityPage({ name }: { name: string }) {
  const { filter } = useParams();
  const empty = filter ? (
    <Empty title={`No recent entry matches "${filter}"`} />
  ) : (
    <Empty title="The audit log is empty">Each change to the swarm appears here, with the user who made it.</Empty>
  );

  return (
    <Loaded from={useView<Activity>(name ? "activity/" + name : "activity")}>
      {({ Entries }) => (
        <Page
          title={name ? "Audit log of " + name : "Audit log"}
          crumbs={name ? stackCrumbs(name) : undefined}
          actions={<Filter label="Filter the audit log" />}
        >
          <Table
            label="Audit log"
            columns={columns}
            groups={byDay}
            rows={(Entries ?? []).filter((e) => matches(filter, e.Who, e.Kind, e.Name, e.What))}
            empty={empty}
          />
          <p class="muted">
            This page shows the latest entries. For older entries, run <code>shoal console activity</code>. Changes made
            before the console or alerts were first used may be missing.
          </p>
        </Page>
      )}
    </Loaded>
  );
}
