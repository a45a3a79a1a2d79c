// What needs a person.

import { useState } from "preact/hooks";
import { integer, type Maybe } from "../format";
import { openDeferred } from "../loader";
import { link } from "../router";
import type { Finding, Problem } from "../wire";
import { Ago, Notice, Prose } from "./basics";
import { Icon } from "./icon";

const firstProblems = 4;

const explain = (service: string) => openDeferred(({ ExplainDialog }) => <ExplainDialog name={service} />);

function addressOf(kind: string, name: string): string {
  if (kind === "service" || kind === "node") return link(kind, name);
  return kind === "swarm" ? link("alerts") : link(kind, "", { filter: name });
}

function ProblemItem({ problem: { Level, Kind, Name, What, Why, Since } }: { problem: Problem }) {
  return (
    <li class={Level} data-row>
      <span role="img" aria-label={Level}>
        <Icon name={Level} />
      </span>
      <div>
        <a href={addressOf(Kind, Name)}>{What}</a>{" "}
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

  const shown = expanded || list.length === firstProblems + 1 ? list : list.slice(0, firstProblems);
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

/** Shows the diagnosis of a service, without the findings that one of the problems beside it already names. */
export function Findings({ list, beside }: { list: Maybe<Finding[]>; beside?: Maybe<Problem[]> }) {
  const shown = list?.filter((f) => !beside?.some((problem) => problem.Why.includes(f.Message)));
  return (
    <>
      {shown?.map((f) => (
        <Notice tone="warning">
          {f.WasRolledBack && "before the rollback: "}
          {f.Message} {f.TaskID && <a href={link("task", f.TaskID)}>Show the task</a>}
        </Notice>
      ))}
    </>
  );
}
