// The findings of a plan, each with its remedy as a control.

import { asFailure } from "../api";
import { capitalize } from "../format";
import { link } from "../router";
import type { PlanFinding, Remedy } from "../wire";
import { openAction } from "./action";
import { type Children, Notice, Prose } from "./basics";
import { showToast } from "./dialog";
import { perform } from "./perform";
import { RollBackWithDataButton } from "./restore";

const consents: Record<string, string> = {
  data: "Allow this change to the data",
  routes: "Allow this change to the routes",
  inputs: "Allow this change to the variables",
  secrets: "Allow this change to the secrets",
  restrictions: "Allow wider access",
  origin: "Allow a deploy from another project",
  "empty-values": "Allow these values to become empty",
  "new-paths": "Allow starting with an empty volume",
};

/** Returns the label of a value's checkbox. The value of an acceptance ends in a fingerprint of the inputs. */
const describeConsent = (value: string) =>
  value.startsWith("accept-")
    ? "Let this take effect with my rights as an admin"
    : value.startsWith("unlock:")
      ? "Unlock " + value.slice("unlock:".length)
      : (consents[value] ?? "Allow " + value);

/** Reports whether a finding keeps its change from being applied, unless the user allows its remedy's value. */
export const needsConsent = ({ Severity, Remedy }: PlanFinding) =>
  Severity === "refused" || (Severity === "question" && Boolean(Remedy?.Allow));

interface FindingsProps {
  findings: PlanFinding[];
  /** The stack that the findings are about. */
  stack: string;
  allowed?: string[];
  onAllow?: (values: string[]) => void;
  /** Called when a remedy has changed the swarm, so that the plan is out of date. */
  onChange?: () => void;
  /** Holds, by the remedy's action, the controls that only this page can offer. */
  controls?: Record<string, ((remedy: Remedy) => Children) | undefined>;
}

export function RemedyButton({ text, onClick }: { text: string; onClick: () => void }) {
  return (
    <button type="button" onClick={onClick}>
      {text}
    </button>
  );
}

function renderRemedy(remedy: Remedy, { stack, onChange, controls }: FindingsProps): Children {
  const [target = stack] = remedy.Targets ?? [];
  switch (remedy.Action) {
    case "unprotect": {
      const showError = (error: unknown) => showToast(asFailure(error).message);
      const unprotect = () => perform("protect-stack", { Target: target, Protect: false }).then(onChange, showError);
      return <RemedyButton text={"Unprotect " + target} onClick={unprotect} />;
    }
    case "run-job": {
      const run = { name: "run", verb: "Run", title: "Run " + target, target };
      return <RemedyButton text={run.title} onClick={() => openAction(run)} />;
    }
    case "deploy":
      return (
        <a class="button" href={link("edit", stack)}>
          Edit and deploy
        </a>
      );
    case "store-variables":
    case "rotate-secret":
      // A new tab keeps what the user has typed here.
      return (
        <a class="button" href={link("stack", stack)} target="_blank">
          {remedy.Action === "rotate-secret" ? "Open the stack's secrets" : "Open the stack's variables"}
        </a>
      );
    case "open-history":
      return (
        <a class="button" href={link("stack", target)} target="_blank">
          Open the stack's history
        </a>
      );
    case "rollback-with-data":
      return <RollBackWithDataButton stack={target} />;
  }
  return controls?.[remedy.Action ?? ""]?.(remedy);
}

function Finding({ finding: { Text, Severity, Remedy = {} }, of }: { finding: PlanFinding; of: FindingsProps }) {
  const text = <Prose text={Text} />;
  const control = renderRemedy(Remedy, of);
  return (
    <>
      <p>{Severity !== "note" && (Remedy.Text || Remedy.Allow) ? <strong>{text}</strong> : text}</p>
      {Remedy.Text && !Remedy.Action && (
        <p class={Severity === "note" ? "muted" : ""}>
          <Prose text={capitalize(Remedy.Text)} />
        </p>
      )}
      {control && <div class="controls">{control}</div>}
    </>
  );
}

/** Shows the worst first. Those with one value to allow stand together, because a change allows all of them or none. */
export function PlanFindings(props: FindingsProps) {
  const { findings, allowed = [], onAllow } = props;
  const notes = findings.filter((f) => f.Severity === "note");
  const groups = Map.groupBy(
    ["refused", "question", "warning"].flatMap((severity) => findings.filter((f) => f.Severity === severity)),
    (f) => f.Remedy?.Allow || f,
  );

  function toggle(event: Event, value: string) {
    event.stopPropagation(); // an answer is not an edit of the form around it, which would discard the plan
    onAllow!(allowed.includes(value) ? allowed.filter((other) => other !== value) : [...allowed, value]);
  }

  return (
    <>
      {[...groups].map(([value, group]) => (
        <Notice tone={group[0].Severity === "refused" ? "critical" : "warning"}>
          {group.map((finding) => (
            <Finding finding={finding} of={props} />
          ))}
          {onAllow && typeof value === "string" && group.some(needsConsent) && (
            <label class="check">
              <input type="checkbox" checked={allowed.includes(value)} onInput={(event) => toggle(event, value)} />
              {describeConsent(value)}
            </label>
          )}
        </Notice>
      ))}
      {notes.length > 0 && (
        <ul class="card notes">
          {notes.map((finding) => (
            <li>
              <Finding finding={finding} of={props} />
            </li>
          ))}
        </ul>
      )}
    </>
  );
}

export type Controls = FindingsProps["controls"];
