// Why a service lacks tasks: how they failed, and why nodes refuse them.

import { useRef } from "preact/hooks";
import { count } from "../format";
import { useView } from "../live";
import { link } from "../router";
import { useSearch } from "../search";
import type { Explanation, NodeVerdict, TaskFailures } from "../wire";
import { Ago, Badge, Loaded, Notice, Section } from "./basics";
import { Dialog } from "./dialog";
import { LogLines } from "./loglines";
import { Findings } from "./problems";
import { type Column, Table } from "./table";
import { taskQuery } from "./tasks";

const failureColumns: Column<TaskFailures>[] = [
  { title: "Failure", cell: (f) => <a href={link("task", f.LastTask)}>{f.Err || `exit code ${f.ExitCode}`}</a> },
  { title: "Node", kind: "text", cell: (f) => f.Hostname },
  { title: "Count", kind: "number", cell: (f) => f.Count },
  { title: "Last", cell: (f) => <Ago time={f.Last} /> },
];

const verdictColumns: Column<NodeVerdict>[] = [
  { title: "Node", cell: (n) => <a href={link("node", n.ID)}>{n.Hostname}</a> },
  {
    title: "Next task",
    cell: (n) =>
      n.Rank ? <Badge tone="good" state={`choice ${n.Rank}`} /> : <Badge tone="critical" state="refused" />,
  },
  {
    title: "Reason",
    kind: "text",
    cell: (n) => n.Refusal ?? `has ${count(n.Score.Own, "task")} of this service, and ${n.Score.Tasks} in total`,
  },
];

function LastLines({ task }: { task: string }) {
  const first = useRef(task).current; // the next crash must not take away what is being read
  const [found] = useSearch({ query: taskQuery(first), limit: 30 });
  return (
    <Section title="Last lines of the failed task">
      <LogLines found={found} query="" empty={<p class="muted">The task did not log anything.</p>} />
    </Section>
  );
}

function Content({ Findings: findings, Waiting, Failures, Nodes }: Explanation) {
  const waiting = Boolean(Waiting?.length);
  const failure = Failures?.[0];
  const others = findings?.filter((f) => !Waiting?.some((w) => w.Reason === f.Message));

  return (
    <>
      <Findings list={others} />
      {Waiting?.map((w) => (
        <Notice tone="warning">
          {count(w.Tasks?.length ?? 0, "task")} waiting: {w.Reason}
        </Notice>
      ))}
      {waiting && <Table label="Nodes" columns={verdictColumns} rows={Nodes ?? []} rowKey={(n) => n.ID} />}
      <Table label="Failures" columns={failureColumns} rows={Failures ?? []} pageSize={5} />
      {failure && <LastLines task={failure.LastTask} />}
      {!waiting && !failure && !findings?.length && <p>No task is waiting for a node, and none has failed.</p>}
    </>
  );
}

export function ExplainDialog({ name }: { name: string }) {
  return (
    <Dialog title={"Diagnosis of " + name} wide>
      <Loaded from={useView<Explanation>("explain/" + name)}>{(explanation) => <Content {...explanation} />}</Loaded>
    </Dialog>
  );
}
