// What a change takes away from a stack, as questions that the user must answer before it is applied.

import { capitalize } from "../format";
import type { PlanFinding } from "../wire";
import { Notice, Prose } from "./basics";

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

/** Returns the label of a kind's checkbox. The kind of an acceptance ends in a fingerprint of the inputs. */
const describeConsent = (kind: string) =>
  kind.startsWith("accept-") ? "Let this take effect with my rights as an admin" : (consents[kind] ?? "Allow " + kind);

export const needsConsent = (loss: PlanFinding) => loss.Severity !== "warning";

interface LossesProps {
  losses: PlanFinding[];
  allowed: string[];
  onAllow: (kinds: string[]) => void;
}

/** Shows the losses by kind, because a deploy allows all losses of a kind or none. */
export function Losses({ losses, allowed, onAllow }: LossesProps) {
  function toggle(event: Event, kind: string) {
    event.stopPropagation(); // an answer is not an edit of the form around it, which would discard the plan
    onAllow(allowed.includes(kind) ? allowed.filter((other) => other !== kind) : [...allowed, kind]);
  }

  return (
    <>
      {[...new Set(losses.map((loss) => loss.Remedy?.Allow))].map((kind) => {
        const group = losses.filter((loss) => loss.Remedy?.Allow === kind);
        const isQuestion = group.some(needsConsent);
        return (
          <Notice key={kind} tone={group.some((loss) => loss.Severity === "refused") ? "critical" : "warning"}>
            {group.map(({ Text, Remedy }) => (
              <>
                <p>
                  <strong>
                    <Prose text={Text} />
                  </strong>
                </p>
                {Remedy?.Text && (
                  <p>
                    <Prose text={capitalize(Remedy.Text)} />
                  </p>
                )}
              </>
            ))}
            {isQuestion && !kind && <p>Shoal cannot apply this change.</p>}
            {isQuestion && kind && (
              <label class="check">
                <input type="checkbox" checked={allowed.includes(kind)} onInput={(event) => toggle(event, kind)} />
                {describeConsent(kind)}
              </label>
            )}
          </Notice>
        );
      })}
    </>
  );
}
