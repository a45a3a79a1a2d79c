// An update that is being tried on canaries.

import { useRef } from "preact/hooks";
import { capitalize, duration, integer, latency, type Maybe, share } from "../format";
import { usePolledView, useView } from "../live";
import type { CanaryProgress, Service, VerdictSide } from "../wire";
import { type Action, ActionButtons } from "./action";
import { ErrorNotice, Meter, Notice, Prose, Section } from "./basics";
import { DialogButton } from "./dialog";
import { FormDialog } from "./form";
import { perform } from "./perform";
import { ErrorShare } from "./requests";
import { type Column, Table } from "./table";

type Row = VerdictSide & { name: string; detail: string };

/** Returns a duration of Go, with the seconds if it is below an hour. */
function span(ns: number): string {
  const ms = ns / 1e6;
  const hasSeconds = ms > 60_000 && ms < 3600_000 && ms % 60_000 >= 1000;
  return duration(ms) + (hasSeconds ? " " + duration(ms % 60_000) : "");
}

function Part({ part, whole }: { part: number; whole: number }) {
  return (
    <>
      {integer(part)}
      {part > 0 && whole > 0 && <> ({<ErrorShare value={part / whole} />})</>}
    </>
  );
}

function listColumns(slowAbove: Maybe<number>, hasRefusals: boolean): Column<Row>[] {
  const slow: Column<Row> = {
    title: "Over " + latency((slowAbove ?? 0) / 1e9),
    kind: "number",
    cell: (side) => <Part part={side.Slow} whole={side.Timed} />,
  };
  const refused: Column<Row> = {
    title: "4xx",
    kind: "number",
    cell: (side) => <Part part={side.Refusals ?? 0} whole={side.Requests} />,
  };

  return [
    {
      title: "Version",
      cell: (side) => (
        <>
          <strong>{side.name}</strong>
          <p class="muted">{side.detail}</p>
        </>
      ),
    },
    { title: "Requests", kind: "number", cell: (side) => integer(side.Requests) },
    { title: "Failed", kind: "number", cell: (side) => <Part part={side.Errors} whole={side.Requests} /> },
    ...(hasRefusals ? [refused] : []),
    ...(slowAbove ? [slow] : []),
  ];
}

/** Promotes the trial that was under way when the dialog opened, and no later one. */
export function PromoteDialog({ name }: { name: string }) {
  const trial = useView<Service>("service/" + name).data?.Trial;
  const shown = useRef(trial);
  shown.current ??= trial;

  const submit = () => perform("promote", { Target: name, Basis: shown.current?.StartedAt });
  return (
    <FormDialog title={"Promote " + name} verb="Promote" onSubmit={submit}>
      <p>
        Shoal updates all tasks to the canary version
        {shown.current && <>, with {<code>{shown.current.Image}</code>}</>}. After that, failed requests no longer cause
        a rollback.
      </p>
    </FormDialog>
  );
}

function Promotion({ PromoteAfter, Standing: { Watched, Why, Failure, NoEdge } }: CanaryProgress) {
  if (Failure) return <Notice tone="critical">{capitalize(Failure)}. The update is being rolled back.</Notice>;
  return (
    <>
      <div class="summary">
        {PromoteAfter > 0 ? (
          <>
            <span>Promotion in {span(Math.max(0, PromoteAfter - Watched))}, unless the new version performs worse</span>
            <Meter used={Math.min(Watched, PromoteAfter)} size={PromoteAfter} plain />
          </>
        ) : (
          <span>Monitored for {span(Watched)}. The update waits until somebody promotes it.</span>
        )}
      </div>
      {NoEdge && (
        <Notice tone="warning">
          The reverse proxy does not send requests to the canaries, so Shoal checks only their health.
        </Notice>
      )}
      {Why && (
        <Notice tone="busy">
          The timer is paused: <Prose text={Why} />
        </Notice>
      )}
    </>
  );
}

export function CanarySection({ service, rollback }: { service: Service; rollback: Action }) {
  const { ID, Name, Image, Can } = service;
  const trial = service.Trial!;
  const { data, error } = usePolledView<CanaryProgress | null>("canary/" + ID, 2000);
  const progress = data?.StartedAt === trial.StartedAt ? data : undefined;

  const actions = (
    <>
      {Can?.includes("promote") && (
        <DialogButton text="Promote" label={"Promote " + Name}>
          <PromoteDialog name={Name} />
        </DialogButton>
      )}
      <ActionButtons actions={[rollback]} can={Can} />
    </>
  );
  const detail = `${trial.Image}, ${progress?.Running} of ${trial.Tasks} running, with ${share(trial.Share)} of the requests`;
  const rows: Row[] =
    progress && !progress.Standing.NoEdge
      ? [
          { ...progress.Standing.Canary, name: "New version", detail },
          { ...progress.Standing.Old, name: "Old version", detail: Image },
        ]
      : [];

  return (
    <Section title={trial.Tasks === 1 ? "Canary" : "Canaries"} actions={actions}>
      <ErrorNotice error={error} />
      {progress && <Promotion {...progress} />}
      <Table
        label="Requests during the canary phase"
        columns={listColumns(progress?.Standing.SlowAbove, !!progress?.Standing.Canary.Refusals)}
        rows={rows}
      />
    </Section>
  );
}
