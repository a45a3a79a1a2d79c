// What has become of a stack's revisions.

import { link } from "../router";
import type { Revision, Stack } from "../wire";
import { Badge, Notice, Prose, Section, toneOf } from "./basics";
import { Table } from "./table";

const tones: Record<string, string> = {
  live: "good",
  done: "good",
  failed: "critical",
  running: "busy",
  waiting: toneOf("stopped"),
  superseded: toneOf("stopped"),
};

export function RevisionState({ State, WasLive }: Revision) {
  return <Badge state={State === "superseded" && WasLive ? "was live" : State} tone={tones[State]} />;
}

function ServiceLinks({ names }: { names: string[] }) {
  return (
    <>
      {names.map((name, i) => (
        <>
          {i > 0 && ", "}
          <a href={link("service", name)}>{name}</a>
        </>
      ))}
    </>
  );
}

/** Says which services do not run the latest revision. */
function Differences({ Name, Behind = {}, Changed }: Stack) {
  const numbers = [...new Set(Object.values(Behind))];
  if (numbers.length === 0 && !Changed) return null;

  return (
    <Notice tone="warning">
      {numbers.map((number) => (
        <p>
          At revision {number}: <ServiceLinks names={Object.keys(Behind).filter((name) => Behind[name] === number)} />
        </p>
      ))}
      {Changed && (
        <p>
          Changed outside of a deploy: <ServiceLinks names={Changed} />. The next deploy undoes these changes. To see
          them, run <code>shoal stack diff {Name}</code>.
        </p>
      )}
    </Notice>
  );
}

/** Shows the latest revision, unless it is live and all services have it. */
export function RolloutSection({ stack }: { stack: Stack }) {
  const latest = stack.Revisions?.[0];
  if (!latest) return null;
  if (!stack.Stages && !latest.Reason) return <Differences {...stack} />;

  const hasEnded = ["failed", "superseded"].includes(latest.State);
  return (
    <Section title={`Rollout of revision ${latest.Number}`} actions={<RevisionState {...latest} />}>
      {latest.Reason && (
        <Notice tone={latest.State === "superseded" ? "warning" : "critical"}>
          <Prose text={latest.Reason} />
          {hasEnded && (
            <p>
              {latest.WentBack
                ? "Shoal rolled this revision back."
                : "Deploy again, or roll back to a revision that was live."}
            </p>
          )}
        </Notice>
      )}
      {hasEnded && <Differences {...stack} />}
      {stack.Stages && (
        <Table
          label="Stages"
          rows={stack.Stages}
          rowKey={(s) => s.Name}
          empty={null}
          columns={[
            { title: "Stage", cell: (s) => (s.Name === "steps" ? "pre-start hooks" : s.Name) },
            { title: "State", cell: (s) => <Badge state={s.State} tone={tones[s.State]} /> },
            { title: "Services", kind: "text", cell: (s) => s.Services?.join(", ") },
          ]}
        />
      )}
    </Section>
  );
}
