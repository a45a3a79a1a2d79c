// A stack's revisions: what each one changed, and the buttons that roll back.

import { useView } from "../live";
import { link } from "../router";
import type { Revision, RevisionChanges, Stack } from "../wire";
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
  const hasCheckpoint = stack.Checkpoints?.some((checkpoint) => checkpoint.Revision === Number);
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
      {hasCheckpoint && stack.Can?.includes("rollback-with-data") && (
        <RollBackWithDataButton stack={stack.Name} revision={Number} />
      )}
    </>
  );
}

export function DeploysSection({ stack }: { stack: Stack }) {
  const revisions = stack.Revisions ?? [];
  const title = ({ Number }: Revision) =>
    stack.Can?.includes("deploy") ? (
      <a href={link("edit", stack.Name, { revision: String(Number) })}>Revision {Number}</a>
    ) : (
      `Revision ${Number}`
    );
  const columns: Column<Revision>[] = [
    {
      title: "Revision",
      cell: (r) => (
        <>
          {title(r)}{" "}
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
      ),
    },
    { title: "Changes", kind: "text", cell: (r) => r.Summary },
    {
      title: "Deployed",
      kind: "text",
      cell: (r) => (
        <>
          <Ago time={r.CreatedAt} />
          {r.Who && <p class="muted">by {r.Who}</p>}
          {r.Origin && r.Origin !== r.Who && !r.Commit && <p class="muted">{r.Origin}</p>}
        </>
      ),
    },
    { title: "Actions", kind: "actions", cell: (r) => <RevisionActions stack={stack} revision={r} /> },
  ];

  // The top of the page already says why the latest revision failed.
  const remarks = (r: Revision) =>
    r === revisions[0]
      ? (r.Warnings ?? []).map((text) => <Remark tone="warning" text={text} />)
      : [r.State === "failed" && r.Reason && <Remark tone="critical" text={r.Reason} />];

  const canRestore = stack.Can?.includes("restore-stack") && !stack.Parent; // previews have no backups
  return (
    <Section title="Deploys" actions={canRestore && <RestoreStackButton stack={stack.Name} />}>
      <Table
        label="Revisions"
        rows={revisions}
        rowKey={(r) => r.Number}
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
