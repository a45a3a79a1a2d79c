// The dialogs that take a stack's code and data back together, to a restore point.

import { useEffect, useState } from "preact/hooks";
import { bytes, dateTime } from "../format";
import { link, navigate } from "../router";
import type { Change, Input, RestoredVolume, Stack } from "../wire";
import { PlanView, usePlan } from "./action";
import { Notice, Prose } from "./basics";
import { closeDialog, Dialog, DialogButton, openDialog } from "./dialog";
import { Choice, Field, Form, type Values } from "./form";

const uncoveredOptions = { "": "Choose…", keep: "Keep today's data", empty: "Start empty, and set today's data aside" };

function describeVolume({ Name, Node, Source, At, Size, KeptAs }: RestoredVolume): Change {
  const size = Size ? ` (${bytes(Size)})` : "";
  const moment = At ? dateTime(At) : "data of an unknown time";
  return {
    Kind: "volume",
    Action: "restore",
    Name,
    Fields: [],
    Effect: Source === "empty" ? `Starts empty on ${Node}.` : `Goes back to ${moment} on ${Node}${size}.`,
    Notes: KeptAs ? [`Today's data is kept as ${KeptAs} until you remove it.`] : [],
  };
}

function NextSteps({ steps }: { steps: string[] }) {
  return (
    <Notice tone="warning">
      <p>
        <strong>When the restore has finished:</strong>
      </p>
      {steps.map((text) => (
        <p>
          <Prose text={text} />
        </p>
      ))}
    </Notice>
  );
}

interface PlanProps {
  action: "rollback-with-data" | "restore-stack";
  title: string;
  verb: string;
  input: Input;
}

function PlanDialog({ action, title, verb, input }: PlanProps) {
  const plan = usePlan(action);
  const [choices, setChoices] = useState<Values>({}); // by volume

  useEffect(() => {
    const chosen = (choice: string) => Object.keys(choices).filter((volume) => choices[volume] === choice);
    plan.request(() => ({ ...input, Keep: chosen("keep"), Empty: chosen("empty") }));
  }, [choices, plan.obstacle]);

  const { preview } = plan;
  const undecided = preview?.Restore?.Uncovered ?? [];
  const nextSteps = preview?.Restore?.NextSteps ?? [];
  const changes = [...(preview?.Changes ?? []), ...(preview?.Restore?.Volumes ?? []).map(describeVolume)];
  const ready = plan.ready && undecided.length === 0;
  // A plan no longer names a volume once it has a choice, which must still be changeable.
  const uncovered = [...new Set([...Object.keys(choices), ...undecided])].sort();

  function choose(volume: string, choice: string) {
    plan.discard();
    setChoices({ ...Object.fromEntries(uncovered.map((name) => [name, ""])), ...choices, [volume]: choice });
  }

  async function submit(event: Event) {
    event.preventDefault();
    const form = event.target as HTMLFormElement;
    const applied = ready && (await plan.apply());
    if (!applied || !form.isConnected) return;

    if (nextSteps.length > 0) {
      openDialog(
        <Dialog title={"Restoring " + input.Target}>
          <NextSteps steps={nextSteps} />
        </Dialog>,
      );
    } else {
      closeDialog();
      navigate(link("stack", input.Target));
    }
  }

  return (
    <Dialog title={title}>
      <form class="column" onSubmit={submit}>
        {uncovered.map((volume) => (
          <Choice
            key={volume}
            label={"Volume " + volume}
            hint="This volume is not in the restore point. To load a dump into a database, start its volume empty."
            options={uncoveredOptions}
            onChoose={(choice) => choose(volume, choice)}
          />
        ))}
        <PlanView plan={{ ...plan, preview: preview && { ...preview, Changes: changes } }} />
        <div class="controls end">
          <button type="button" onClick={closeDialog}>
            Cancel
          </button>
          <button class="danger" aria-disabled={!ready}>
            {verb}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

/** Without a restore point, the stack goes one step back. */
export function RollBackWithDataButton({ stack, point }: { stack: string; point?: string }) {
  const title = point ? `Roll back with data to ${point}` : "Roll back with data instead";
  const verb = "Roll back with data";
  return (
    <DialogButton text={point ? verb : title} label={title}>
      <PlanDialog
        action="rollback-with-data"
        title={title}
        verb={verb}
        input={{ Target: stack, RestorePoint: point }}
      />
    </DialogButton>
  );
}

/** Without a stack, the dialog asks for its name, since a removed stack has no page. */
export function RestoreStackButton({ stack }: { stack?: string }) {
  function showPlan(values: Values) {
    const Target = stack ?? values.stack.trim();
    const Point = { At: values.time ? new Date(values.time).toISOString() : undefined, From: values.repository.trim() };
    openDialog(
      <PlanDialog action="restore-stack" title={"Restore " + Target} verb="Restore" input={{ Target, Point }} />,
    );
  }

  return (
    <DialogButton text="Restore from backups">
      <Dialog title={`Restore ${stack ?? "a stack"} from backups`}>
        <Form verb="Show the plan" onSubmit={showPlan}>
          <p>The stack's services, secrets, variables and volumes go back together. Other stacks do not change.</p>
          {!stack && <Field label="Stack" name="stack" required hint="You can also name a stack that was removed." />}
          <Field
            label="Time"
            name="time"
            type="datetime-local"
            hint="Shoal uses the last backups up to this time, in your time zone. Leave it empty for the newest backups."
          />
          <Field label="Backup repository" name="repository" hint="Only needed if you have several." />
        </Form>
      </Dialog>
    </DialogButton>
  );
}

/** Says what a restore has left for the user to do. */
export function RestoreNotices({ Reminders }: Stack) {
  return (
    <>
      {Reminders?.map((text) => (
        <Notice tone="warning">
          <Prose text={text} />
        </Notice>
      ))}
    </>
  );
}
