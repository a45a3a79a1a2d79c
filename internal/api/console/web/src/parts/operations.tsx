// The start, stop, restart and removal of a stack, which the leader carries out after the request has returned.

import { Cell, useCell } from "../cell";
import { capitalize } from "../format";
import { useStatus } from "../live";
import { link, navigate } from "../router";
import type { PlanFinding, Remedy, Stack } from "../wire";
import { type Action, openAction } from "./action";
import { Ago, Notice, Prose, Section } from "./basics";
import { DialogButton } from "./dialog";
import { PlanFindings, RemedyButton } from "./findings";
import { FormDialog } from "./form";
import { perform } from "./perform";

/** What the last removal in this tab has kept, and can be deleted now. */
const kept = new Cell<{ stack: string; findings: PlanFinding[] } | undefined>(undefined);

/** Lists the remedies that delete what a removal keeps. They work only once the stack is gone. */
const cleanups = ["remove-secret", "remove-variables", "end-restriction", "end-maintenance"];

/** Returns the operations that would change the stack. */
export function stackOperations({ Name, Parent, Services }: Stack): Action[] {
  const action = (verb: string): Action => ({
    name: verb.toLowerCase() + "-stack",
    verb,
    title: `${verb} ${Name}`,
    target: Name,
  });
  const remove: Action = {
    ...action("Remove"),
    title: "Remove " + Name + (Parent ? " with its volumes" : ""),
    danger: true,
    onDone({ Findings = [] }) {
      kept.set({ stack: Name, findings: Findings.filter((f) => cleanups.includes(f.Remedy?.Action ?? "")) });
      navigate(link("stacks"));
    },
  };

  const lasting = Object.values(Services ?? {}).filter((s) => !s.Mode.endsWith("-job") && s.State !== "done");
  return [
    ...(lasting.some((s) => s.IsStopped || s.State === "asleep") ? [action("Start")] : []),
    ...(lasting.some((s) => !s.IsStopped) ? [action("Restart"), { ...action("Stop"), danger: true }] : []),
    remove,
  ];
}

export function OperationNotices({ Operations }: Stack) {
  return (
    <>
      {Operations?.map(({ Action, CreatedAt, HasFailed, Failure }) => (
        <Notice tone={HasFailed ? "critical" : "busy"}>
          <p>
            {capitalize(Action === "remove" ? "removal" : Action)} {HasFailed ? "failed" : "under way"}. It began{" "}
            <Ago time={CreatedAt} />.
          </p>
          {Failure && <Prose text={Failure} />}
        </Notice>
      ))}
    </>
  );
}

/** Offers to delete what a removal has kept. A removed stack has no page of its own. */
export function KeptSection() {
  const { stack = "", findings = [] } = useCell(kept) ?? {};
  const isAdmin = useStatus()?.Admin;
  if (findings.length === 0) return null;

  function offer(remedy: Remedy) {
    const { Action: name = "", Targets: [first] = [] } = remedy;
    const onDone = () => kept.set({ stack, findings: findings.filter((f) => f.Remedy !== remedy) });
    const button = (verb: string, object: string, target: string, read?: Action["read"]) => {
      const action = { name, verb, title: `${verb} ${object}`, target, danger: true, read, onDone };
      return <RemedyButton text={action.title} onClick={() => openAction(action)} />;
    };

    if (name === "remove-secret") return button("Delete", "secret " + first, first);
    if (name === "remove-variables") return button("Delete", "the variables of " + stack, stack);
    if (name === "end-restriction")
      return isAdmin && button("End", "restriction " + first, stack, () => ({ Restriction: first }));

    const title = "End maintenance of " + stack;
    return (
      <DialogButton text={title}>
        <FormDialog title={title} verb="End maintenance" onSubmit={() => perform(name, { Target: stack }).then(onDone)}>
          <p>Visitors reach the sites of a new stack of this name.</p>
        </FormDialog>
      </DialogButton>
    );
  }

  return (
    <Section title={"Kept from " + stack} actions={<button onClick={() => kept.set(undefined)}>Dismiss</button>}>
      <PlanFindings
        findings={findings}
        stack={stack}
        controls={Object.fromEntries(cleanups.map((name) => [name, offer]))}
      />
    </Section>
  );
}
