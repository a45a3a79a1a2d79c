// What needs a person, and the scheduler's explanation of it.

import { useState } from "preact/hooks";
import { count, integer, type Maybe } from "../format";
import { useView } from "../live";
import { link } from "../router";
import type { Explanation, NodeVerdict, Problem, TaskFailures } from "../wire";
import { Ago, Badge, Loaded, Notice, Prose } from "./basics";
import { Dialog, openDialog } from "./dialog";
import { Icon } from "./icon";
import { type Column, Table } from "./table";

const firstProblems = 4;

function ProblemItem({ problem: { Level, Kind, Name, What, Why, Since } }: { problem: Problem }) {
  return (
    <li class={Level} data-row>
      <span role="img" aria-label={Level}>
        <Icon name={Level} />
      </span>
      <div>
        <a href={Kind === "swarm" ? link("nodes") : link(Kind, Name)}>{What}</a>{" "}
        <small>
          <Ago time={Since} />
        </small>
        <p class="muted">
          <Prose text={Why} />
        </p>
      </div>
      {Kind === "service" && (
        <button aria-label={"Explain " + Name} onClick={() => explain(Name)}>
          Explain
        </button>
      )}
    </li>
  );
}

export function Problems({ list, omitted = 0 }: { list: Maybe<Problem[]>; omitted?: number }) {
  const [expanded, setExpanded] = useState(false);
  if (!list?.length) return null;

  const shown = expanded ? list : list.slice(0, firstProblems);
  const hidden = list.length + omitted - shown.length;
  return (
    <div class="card">
      <ul class="problems">
        {shown.map((problem) => (
          <ProblemItem key={problem.What} problem={problem} />
        ))}
      </ul>
      {hidden > 0 && (
        <div class="more">
          and {integer(hidden)} more{!expanded && <button onClick={() => setExpanded(true)}>Show more</button>}
        </div>
      )}
    </div>
  );
}

const failureColumns: Column<TaskFailures>[] = [
  { title: "Failure", cell: (f) => <a href={link("task", f.LastTask)}>{f.Err || `exit code ${f.ExitCode}`}</a> },
  { title: "Node", kind: "text", cell: (f) => f.Hostname },
  { title: "Times", kind: "number", cell: (f) => f.Count },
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
    title: "Why",
    kind: "text",
    cell: (n) => n.Refusal ?? `has ${count(n.Score.Own, "task")} of this service, and ${n.Score.Tasks} in all`,
  },
];

function ExplainDialog({ name }: { name: string }) {
  return (
    <Dialog title={`Where the tasks of ${name} can run`} wide>
      <Loaded from={useView<Explanation>("explain/" + name)}>
        {({ Waiting, Failures, Nodes }) => (
          <>
            {Waiting?.map((w) => (
              <Notice tone="warning">
                {count(w.Tasks?.length ?? 0, "task")} waiting: {w.Reason}
              </Notice>
            ))}
            {!Waiting?.length && <p>No task is waiting for a node.</p>}
            <Table label="Failures" columns={failureColumns} rows={Failures ?? []} />
            <Table label="Nodes" columns={verdictColumns} rows={Nodes ?? []} rowKey={(n) => n.ID} />
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

export const explain = (service: string) => openDialog(<ExplainDialog name={service} />);
