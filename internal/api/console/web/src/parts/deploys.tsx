// A stack's timeline: its revisions, the versions of its data, and the buttons that go back to them.

import { bytes, capitalize, dateTime } from "../format";
import { useView } from "../live";
import { link } from "../router";
import type { Revision, RevisionChanges, Stack, TimelineEntry } from "../wire";
import { type Action, ActionButtons, Changes } from "./action";
import { Ago, Badge, Empty, Loaded, Remark, Section } from "./basics";
import { Dialog, DialogButton } from "./dialog";
import { CommitLine } from "./follow";
import { RestoreStackButton, RollBackWithDataButton } from "./restore";
import { RevisionState } from "./rollout";
import { type Column, Table } from "./table";

function ChangesDialog({ stack, revision: { Number, Commit } }: { stack: string; revision: Revision }) {
  return (
    <Dialog title={`Changes in revision ${Number}`}>
      {Commit && (
        <p>
          <CommitLine {...Commit} />
        </p>
      )}
      <Loaded from={useView<RevisionChanges>(`changes/${stack}/${Number}`)}>
        {({ Previous, Changes: changes }) => (
          <>
            <p class="muted">
              Compared with revision {Previous}
              {changes?.length ? ":" : ", no service has changed."}
            </p>
            <Changes list={changes} />
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

function RevisionActions({ stack, revision }: { stack: Stack; revision: Revision }) {
  const { Number, WasLive, WasWritten } = revision;
  const isLatest = revision === stack.Revisions![0];
  const isOldest = revision === stack.Revisions!.at(-1);
  const rollBack: Action = {
    name: "rollback-stack",
    verb: "Roll back",
    title: `Roll back to revision ${Number}`,
    target: stack.Name,
    read: () => ({ Revision: Number }),
  };

  return (
    <>
      {!isOldest && (
        <DialogButton text="Changes" label={`Changes in revision ${Number}`}>
          <ChangesDialog stack={stack.Name} revision={revision} />
        </DialogButton>
      )}
      {!isLatest && (WasLive || WasWritten) && <ActionButtons actions={[rollBack]} can={stack.Can} />}
    </>
  );
}

/** A line of the timeline. It has a revision, or else its entry is a version of the data. */
interface Row {
  entry: TimelineEntry;
  revision?: Revision;
}

function listRows({ Timeline, Revisions }: Stack): Row[] {
  return (Timeline ?? []).toReversed().map((entry) => ({
    entry,
    revision: entry.Kind === "revision" ? Revisions?.find((r) => r.Number === entry.Revision) : undefined,
  }));
}

function RevisionTitle({ stack, revision: r }: { stack: Stack; revision: Revision }) {
  return (
    <>
      {stack.Can?.includes("deploy") ? (
        <a href={link("edit", stack.Name, { revision: String(r.Number) })}>Revision {r.Number}</a>
      ) : (
        `Revision ${r.Number}`
      )}{" "}
      {r.State === "live" && stack.Unmigrated ? (
        <Badge state="not migrated" tone="critical" />
      ) : (
        <RevisionState {...r} />
      )}
      {r.Commit && (
        <p>
          <CommitLine {...r.Commit} />
        </p>
      )}
    </>
  );
}

function DataSummary({ Summary, Reason, Volumes, EndsAt }: TimelineEntry) {
  const volumes = (Volumes ?? []).map((v) => `${v.Name} on ${v.Node}` + (v.Size ? ` (${bytes(v.Size)})` : ""));
  return (
    <>
      {capitalize(Summary ?? "")}
      {Reason && ": " + Reason}
      {EndsAt && ", expires " + dateTime(EndsAt)}
      {volumes.length > 0 && <p class="muted">{volumes.join(", ")}</p>}
    </>
  );
}

function DataActions({ stack, entry: { Kind, Name } }: { stack: Stack; entry: TimelineEntry }) {
  const action = Kind === "backup" ? "restore-stack" : "rollback-with-data"; // backups require the admin role
  const mayRestore = Name && Kind !== "deleted checkpoint" && stack.Can?.includes(action);
  return mayRestore ? <RollBackWithDataButton stack={stack.Name} point={Name} /> : null;
}

export function DeploysSection({ stack }: { stack: Stack }) {
  const columns: Column<Row>[] = [
    {
      title: "Revision or data",
      cell: ({ entry, revision }) =>
        revision ? (
          <RevisionTitle stack={stack} revision={revision} />
        ) : (
          <>
            <code>{entry.Name}</code> {entry.IsChosen && <Badge state="one step back" tone="idle" />}
          </>
        ),
    },
    {
      title: "Contents",
      kind: "text",
      cell: (row) => (row.revision ? row.revision.Summary : <DataSummary {...row.entry} />),
    },
    {
      title: "Created",
      kind: "text",
      cell: ({ entry, revision: r }) => (
        <>
          <Ago time={entry.At} />
          {r?.Who && <p class="muted">by {r.Who}</p>}
          {r?.Origin && r.Origin !== r.Who && (entry.Summary || !r.Commit) && <p class="muted">{r.Origin}</p>}
        </>
      ),
    },
    {
      title: "Actions",
      kind: "actions",
      cell: ({ entry, revision }) =>
        revision ? <RevisionActions stack={stack} revision={revision} /> : <DataActions stack={stack} entry={entry} />,
    },
  ];

  // The top of the page already says why the latest revision failed.
  const remarks = ({ revision: r }: Row) =>
    r && r === stack.Revisions![0]
      ? (r.Warnings ?? []).map((text) => <Remark tone="warning" text={text} />)
      : [r?.State === "failed" && r.Reason && <Remark tone="critical" text={r.Reason} />];

  const canRestore = stack.Can?.includes("restore-stack") && !stack.Parent; // previews have no backups
  return (
    <Section title="Deploys" actions={canRestore && <RestoreStackButton stack={stack.Name} />}>
      <Table
        label="Revisions and restore points"
        rows={listRows(stack)}
        rowKey={({ entry }) => [entry.Kind, entry.Name, entry.Revision, entry.Summary].join()}
        columns={columns}
        remarks={remarks}
        empty={
          <Empty title="No revisions">
            Each deploy from the shoal command, Git or the console creates a revision. Deploys with Docker's client do
            not.
          </Empty>
        }
      />
    </Section>
  );
}
