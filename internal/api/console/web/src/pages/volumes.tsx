// The swarm's volumes, and how safe their data is.

import type { Loadable } from "../api";
import { bytes, count, duration, integer, matches, type Maybe, sortedByName, sum } from "../format";
import { now, usePolledView, useStatus, useView } from "../live";
import { BackupButtons } from "../parts/backups";
import {
  Ago,
  Badge,
  type Children,
  Empty,
  Filter,
  Loaded,
  Meter,
  Notice,
  Page,
  Remark,
  Section,
} from "../parts/basics";
import { DialogButton } from "../parts/dialog";
import { FormDialog } from "../parts/form";
import { perform } from "../parts/perform";
import { ServiceLinks } from "../parts/services";
import { type Column, Table, unsorted } from "../parts/table";
import { link, useParams } from "../router";
import type {
  AsideStatus,
  BackupOutcome,
  BackupPart,
  BackupStatus,
  CopyStatus,
  Progress,
  Status,
  VolumeRow,
  Volumes,
} from "../wire";

/** risk is what `shoal backup status` says of the volume, which only admins get. */
type Row = VolumeRow & { received?: number; risk?: string };

const unsafe = "no replica or backup";

/** Goes by what exists, and not by what is set up. */
const isUnsafe = (v: VolumeRow) => !v.Copies?.some((copy) => copy.At) && !v.Backup.Saved?.At;

function stateOf(v: Row): [state: string, tone: string] {
  if (v.Moving) return [{ backup: "restoring", copy: "recovering" }[v.Moving.Source] ?? "moving", "busy"];
  if (v.Lost || v.Problems?.some((p) => p.Kind === "lost")) return ["lost", "critical"];
  if (isUnsafe(v)) return [unsafe, "warning"];
  if (v.risk) return ["at risk", "warning"];
  return v.Problems?.length ? ["warning", "warning"] : ["ok", "good"];
}

function urgency(v: VolumeRow): number {
  const [state] = stateOf(v);
  return state === "lost" ? 4 : v.Problems?.length ? 3 : v.Moving ? 2 : +(state === unsafe);
}

function Copy({ Node, At, Down }: CopyStatus) {
  return (
    <div>
      {Node}
      {Down && " (down)"}, {At ? <Ago time={At} /> : "incomplete"}
    </div>
  );
}

function Outcome({ of }: { of?: BackupOutcome }) {
  if (!of?.Err) return of?.At ? <Ago time={of.At} /> : <>not yet</>;
  return <>failed{of.At && <>, last successful {<Ago time={of.At} />}</>}</>;
}

function Backup({ volume, can }: { volume: Row; can: Maybe<string[]> }) {
  const { Place, Paused, Needs, Saved, Tested } = volume.Backup;
  if (!Place) return <span class="muted">none</span>;
  return (
    <div>
      {Place}
      {Paused && " (paused)"}, <Outcome of={Saved} />
      <p class="muted">
        {Needs && !Tested?.Err ? "read test only" : "restore test"}: <Outcome of={Tested} />
      </p>
      <BackupButtons volume={volume} can={can} />
    </div>
  );
}

const linkFiles = (v: VolumeRow, text: string, version?: string) =>
  v.CanBrowse ? <a href={link("files", v.ID, { version })}>{text}</a> : text;

function SetAside({ volume, aside, can }: { volume: VolumeRow; aside: AsideStatus; can: Maybe<string[]> }) {
  const { Name, Node, Size, Diverged } = aside;
  return (
    <Remark tone="idle">
      <div class="controls">
        <span>
          {Node} keeps the set-aside data {linkFiles(volume, Name, Name)}
          {Size ? ` (${bytes(Size)})` : ""}.
        </span>
        {can?.includes("remove-aside") && (
          <DialogButton text="Remove" label={"Remove " + Name}>
            <FormDialog
              title={"Remove " + Name}
              verb="Remove"
              danger
              onSubmit={() => perform("remove-aside", { Target: volume.ID, Version: Name })}
            >
              <Notice tone="warning">
                This deletes the data on {Node} for good, and no restore can return to it.
                {Diverged && ` It may hold writes that ${volume.Name} lacks.`}
              </Notice>
            </FormDialog>
          </DialogButton>
        )}
      </div>
    </Remark>
  );
}

const columns: Column<Row>[] = [
  { title: "Volume", cell: (v) => <strong>{linkFiles(v, v.Name)}</strong>, sort: (v) => v.Name },
  { title: "State", cell: (v) => <Badge state={stateOf(v)[0]} tone={stateOf(v)[1]} /> },
  { title: "Primary node", kind: "text", cell: (v) => v.Home, sort: (v) => v.Home },
  { title: "Size", kind: "number", cell: (v) => bytes(v.Size || undefined), sort: (v) => v.Size },
  { title: "Used by", kind: "text", cell: (v) => <ServiceLinks names={v.Services ?? []} /> },
  {
    title: "Replicas",
    kind: "text",
    cell: (v) => (v.Copies?.length ? <div>{v.Copies.map(Copy)}</div> : <span class="muted">none</span>),
  },
];

function Move({ Moving, Size, received }: Row) {
  const { Node, Source, Step, Since, Pause = 0 } = Moving!;
  const from = { backup: "Restoring a backup on", copy: "Recovering from the replica on" }[Source] ?? "Moving to";
  const step = { copying: "copying while tasks run", stopping: "stopping the tasks" }[Step] ?? "finishing";
  const fetching = Step === "copying" && Boolean(received);

  return (
    <Remark tone="busy">
      {from} {Node}: {step}, for {duration(now() - Date.parse(Since))}.{fetching && ` Received ${bytes(received)}. `}
      {fetching && Source === "home" && received! < Size && <Meter used={received} size={Size} plain />}
      {Pause >= 1e9 && ` Tasks will stop for about ${duration(Pause / 1e6)}.`}
    </Remark>
  );
}

/** Marks the commands in a message of the server. */
const markCommands = (text: string) =>
  text.replace(/\bshoal (--node|volume|service|backup) .*?(?=[,;]|\. |\.?$)/g, "`$&`");

function adviseProtection({ Ref }: Row, status: Maybe<Status>, places: string[] = []): string {
  if (!status?.Admin)
    return 'To keep a replica on another node, give the volume the label `shoal.copies: "1"` in the Compose file.';

  const update = (flag: string) => `\`shoal volume update ${flag} ${Ref}\``;
  const backup = update("--backup " + (places.length === 1 ? places[0] : "REPOSITORY"));
  const ways = status.Nodes > 1 ? `${update("--copies 1")} or ${backup}` : backup;
  return `Run ${ways}${places.length === 0 ? ". To add a backup repository, run `shoal backup create`" : ""}`;
}

function listRemarks(v: Row, advice: string): Children[] {
  const needsAdvice = stateOf(v)[0] === unsafe && !v.Settings.Copies && !v.Backup.Place;
  const stuck = v.Problems?.some((p) => p.Kind === "stuck");
  const failedMove = !v.Moving && !stuck && v.LastMove?.Err && now() - Date.parse(v.LastMove.Since) < 86400_000;

  return [
    v.Moving && <Move {...v} />,
    ...(v.Problems ?? []).map((p) => (
      <Remark tone={p.Kind === "lost" ? "critical" : "warning"} text={markCommands(p.Text.replace(/^v/, "V"))} />
    )),
    failedMove && <Remark tone="idle" text={`The move to ${v.LastMove!.Node} failed: ${v.LastMove!.Err}`} />,
    stateOf(v)[0] === "at risk" && !v.Problems?.length && <Remark tone="warning" text={"In a disaster: " + v.risk} />,
    needsAdvice && <Remark tone="warning" text={advice} />,
  ];
}

const nameOfPart = (p: BackupPart) => p.Name || { records: "Cluster state", images: "Built images" }[p.Kind];
const ageOf = (time?: string) => (time ? <Ago time={time} /> : <span class="muted">never</span>);

function PartState({ Risk, Warning, SavedAt }: BackupPart) {
  if (Risk) return <Badge state="at risk" tone="warning" />;
  if (Warning) return <Badge state="near its limit" tone="warning" />;
  return SavedAt ? <Badge state="backed up" tone="good" /> : <Badge state="excluded" tone="idle" />;
}

const partColumns: Column<BackupPart>[] = [
  { title: "Data", cell: (p) => <strong>{nameOfPart(p)}</strong> },
  { title: "State", cell: PartState },
  { title: "Backup repository", kind: "text", cell: (p) => p.Place || <span class="muted">none</span> },
  { title: "Last backup", kind: "text", cell: (p) => ageOf(p.SavedAt) },
  { title: "Tested", kind: "text", cell: (p) => ageOf(p.TestedAt) },
  { title: "Note", kind: "text", cell: (p) => p.Risk || p.Warning || p.Note },
];

const useBackups = (isWanted: boolean) =>
  usePolledView<BackupStatus>(Boolean(useStatus()?.Admin) && isWanted && "backups", 10_000);

/** What `shoal backup status` prints. */
function Backups({ data, error }: Loadable<BackupStatus>) {
  const { filter } = useParams();
  if (!data) return error ? <Remark tone="warning" text="Cannot list the backups: see `shoal backup status`" /> : null;

  const parts = (data.Parts ?? []).map((p, i) => ({ ...p, key: String(i) }));
  return (
    <Section title="Disaster recovery">
      {data.Summary && <Remark tone="warning" text={`Today, ${data.Summary}.`} />}
      {data.Advice?.map((advice) => (
        <Remark tone="idle" text={markCommands(advice)} />
      ))}
      <Table<(typeof parts)[number]>
        label="Backups"
        columns={partColumns}
        rows={parts.filter((p) => !p.Name || matches(filter, p.Name))}
        rowKey={(p) => p.key}
      />
    </Section>
  );
}

/** Adds the sizes, the risks and the progress of moves, and puts the volumes with problems first. */
function useRows(all: VolumeRow[], backups?: BackupStatus): Row[] {
  const risks = new Map(backups?.Parts?.filter((p) => p.Kind === "volume").map((p) => [p.Name, p.Risk]));
  const sizes = usePolledView<Progress>(all.length > 0 && "progress/sizes", 60_000).data?.Bytes;
  const moves = usePolledView<Progress>(all.some((v) => v.Moving) && "progress/moves", 2000).data?.Bytes;

  return all
    .map((v): Row => ({ ...v, Size: sizes?.[v.ID] || v.Size, received: moves?.[v.ID], risk: risks.get(v.Ref) }))
    .sort((a, b) => urgency(b) - urgency(a));
}

function VolumeTable({
  view,
  rows,
  columns,
  empty,
}: {
  view: Volumes;
  rows: Row[];
  columns: Column<Row>[];
  empty?: Children;
}) {
  const status = useStatus();
  const backup: Column<Row> = { title: "Backup", kind: "text", cell: (v) => <Backup volume={v} can={view.Can} /> };

  return (
    <Table
      label="Volumes"
      columns={[...columns, backup]}
      rows={rows}
      rowKey={(v) => v.ID}
      remarks={(v) => [
        ...listRemarks(v, adviseProtection(v, status, view.Places)),
        ...(v.Aside ?? []).map((aside) => <SetAside volume={v} aside={aside} can={view.Can} />),
      ]}
      empty={empty}
    />
  );
}

/** Lists the volumes of a stack or a node, on its page. */
export function VolumesSection({ includes }: { includes: (volume: VolumeRow) => boolean }) {
  const view = useView<Volumes>("volumes").data;
  const volumes = sortedByName(view?.Volumes).filter(includes);
  const rows = useRows(volumes, useBackups(volumes.length > 0).data);
  if (!view || rows.length === 0) return null;

  return (
    <Section title="Volumes">
      <VolumeTable view={view} rows={rows} columns={unsorted(columns)} />
      {!view.Can?.length && <p class="muted">Backing up and restoring a volume require the admin role.</p>}
    </Section>
  );
}

function Content(view: Volumes) {
  const { filter } = useParams();
  const backups = useBackups(true);
  const rows = useRows(sortedByName(view.Volumes), backups.data);
  const unsafeCount = rows.filter(isUnsafe).length;
  const summary = rows.length > 0 && (
    <>
      <span>{count(rows.length, "volume")}</span>
      {rows.some((v) => v.Size) && <span>{bytes(sum(rows, (v) => v.Size))}</span>}
      {unsafeCount > 0 && <Badge state={`${integer(unsafeCount)} with ${unsafe}`} tone="warning" />}
    </>
  );

  return (
    <Page title="Volumes" summary={summary} actions={rows.length > 0 && <Filter label="Filter volumes" />}>
      <VolumeTable
        view={view}
        columns={columns}
        rows={rows.filter((v) => matches(filter, v.Name, v.Stack, v.Home, stateOf(v)[0], v.Services?.join(" ")))}

        empty={
          rows.length > 0 ? (
            <Empty title={`No volume matches "${filter}"`} />
          ) : (
            <Empty title="No volumes yet">
              Give a replicated service a named volume, and its primary node, replicas and backups appear here.
            </Empty>
          )
        }
      />
      <Backups {...backups} />
    </Page>
  );
}

export function VolumesPage() {
  return <Loaded from={useView<Volumes>("volumes")}>{(view) => <Content {...view} />}</Loaded>;
}
