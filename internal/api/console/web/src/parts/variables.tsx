// The variables that the swarm stores for a stack. The page fetches a value only when the user asks for it.

import { useRef } from "preact/hooks";
import { Failure, get, useLoaded } from "../api";
import type { Stack, VariableID, VariableRow, Variables } from "../wire";
import { type Action, ActionButtons } from "./action";
import { Ago, Command, Empty, ErrorNotice, Notice, Section } from "./basics";
import { Dialog, DialogButton } from "./dialog";
import { Field, TextField } from "./form";
import { type Column, Table } from "./table";

const actionName = "change-variables";
const dotEnv = ".env";

export const displayName = ({ Name, File }: VariableID) => (File === dotEnv ? Name : `${Name} (${File})`);

/** Returns 64 random hexadecimal digits, as `shoal env set --generate` does. */
function generateValue(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** The value of a new variable. An existing variable gets no Generate button, since a database may depend on it. */
function NewValueField({ label, name }: { label: string; name: string }) {
  const row = useRef<HTMLDivElement>(null);
  function generate() {
    const field = row.current!.querySelector("textarea")!;
    field.value = generateValue();
    field.dispatchEvent(new Event("input", { bubbles: true }));
  }

  return (
    <div class="field-with-button" ref={row}>
      <TextField label={label} name={name} rows={2} />
      <button type="button" aria-label={"Generate " + label} onClick={generate}>
        Generate
      </button>
    </div>
  );
}

/** Names the variables that must be imported before any other can be deployed. */
function Unstored({ stack }: { stack: Stack }) {
  if (!stack.Unstored) return null;

  const action = { ...importAction(stack, stack.Unstored[0].File), title: "Import the missing variables" };
  return (
    <Notice tone="warning">
      <p>
        The last deploy took {stack.Unstored.map(displayName).join(", ")} from the computer that ran it. Shoal needs
        these values before it can deploy a change of any variable.
      </p>
      <ActionButtons actions={[action]} can={stack.Can} />
    </Notice>
  );
}

/** Completes an action that changes variables, and lets the user postpone its deploy. */
function variableAction(stack: Stack, action: Omit<Action, "name" | "target">): Action {
  return {
    ...action,
    name: actionName,
    target: stack.Name,
    fields: (
      <>
        {action.verb !== "Import" && <Unstored stack={stack} />}
        {action.fields}
        {stack.Revisions?.some((r) => r.WasLive) && (
          <label class="check">
            <input type="checkbox" name="onlyStores" />
            Do not deploy now; apply with the next deploy
          </label>
        )}
      </>
    ),
    read: (values) => ({ ...action.read!(values), OnlyStores: Boolean(values.onlyStores) }),
  };
}

const addAction = (stack: Stack) =>
  variableAction(stack, {
    verb: "Add",
    title: "Add a variable",
    fields: (
      <>
        <Field label="Name" name="name" required hint="The Compose file refers to the variable as ${NAME}." />
        <NewValueField label="Value" name="value" />
      </>
    ),
    read(values) {
      const name = values.name.trim();
      if (stack.Variables?.some((v) => v.Name === name && v.File === dotEnv))
        throw new Failure(`${name} already exists. To replace its value, use Change in the table.`);
      return { Variables: { File: dotEnv, Set: { [name]: values.value } } };
    },
  });

const importAction = (stack: Stack, file = dotEnv) =>
  variableAction(stack, {
    verb: "Import",
    title: "Import an env file",
    fields: (
      <>
        <TextField
          label="Content"
          name="content"
          rows={8}
          required
          hint="One NAME=value per line. Stored variables that you do not list keep their values."
        />
        <Field
          label="Path of the file"
          name="file"
          required
          defaultValue={file}
          hint="Keep .env, or enter the path of an env_file entry in the Compose file."
        />
      </>
    ),
    read: (values) => ({ Variables: { File: values.file.trim().replace(/^\.\//, "") }, Data: values.content }),
  });

/** Returns the action that stores the variables that a commit lacks. The swarm then tries the commit again. */
export const missingVariablesAction = (stack: string, names: string[]): Action => ({
  name: actionName,
  verb: "Set variables",
  title: "Set variables for this commit",
  target: stack,
  fields: (
    <>
      {names.map((name) => (
        <NewValueField label={name} name={"value of " + name} />
      ))}
      <p class="muted">Shoal stores these values, including empty values, and then deploys the commit.</p>
    </>
  ),
  read: (values) => ({
    Variables: { File: dotEnv, Set: Object.fromEntries(names.map((name) => [name, values["value of " + name]])) },
    OnlyStores: true,
  }),
});

function ValueDialog({ stack, variable }: { stack: string; variable: VariableRow }) {
  const { data, error } = useLoaded(() => get<Variables>("views/values/" + stack));
  const stored = data?.Variables?.find((v) => v.Name === variable.Name && v.File === variable.File);
  const absence = stored ? "The value is empty." : "The variable has been removed.";

  return (
    <Dialog title={"Value of " + displayName(variable)}>
      <ErrorNotice error={error} />
      {stored?.Value ? (
        <div class="prose">
          <Command text={stored.Value} />
        </div>
      ) : (
        !error && <p class="muted">{data ? absence : "Loading…"}</p>
      )}
    </Dialog>
  );
}

function VariableButtons({ stack, variable }: { stack: Stack; variable: VariableRow }) {
  const { Name, File } = variable;
  const change = variableAction(stack, {
    verb: "Change",
    title: "Change " + displayName(variable),
    fields: (
      <TextField
        label="New value"
        name="value"
        rows={2}
        required
        hint="To make the value empty, import the line NAME= instead."
      />
    ),
    read: (values) => ({ Variables: { File, Set: { [Name]: values.value } } }),
  });
  const remove = variableAction(stack, {
    verb: "Remove",
    title: "Remove " + displayName(variable),
    danger: true,
    read: () => ({ Variables: { File, Remove: [Name] } }),
  });

  return (
    <>
      <DialogButton text="Show" label={"Show " + displayName(variable)}>
        <ValueDialog stack={stack.Name} variable={variable} />
      </DialogButton>
      <ActionButtons actions={[change, remove]} can={stack.Can} />
    </>
  );
}

export function VariablesSection({ stack }: { stack: Stack }) {
  if (stack.Parent) return null; // a preview's variables belong to its parent

  const columns: Column<VariableRow>[] = [
    { title: "Name", cell: (v) => <code>{displayName(v)}</code> },
    {
      title: "Changed",
      kind: "text",
      cell: (v) => (
        <>
          <Ago time={v.ChangedAt} /> {v.ChangedBy && <span class="muted">by {v.ChangedBy}</span>}
        </>
      ),
    },
  ];
  if (stack.Can?.includes(actionName))
    columns.push({ title: "Actions", kind: "actions", cell: (v) => <VariableButtons stack={stack} variable={v} /> });

  return (
    <Section
      title="Variables"
      actions={<ActionButtons actions={[importAction(stack), addAction(stack)]} can={stack.Can} />}
    >
      <Unstored stack={stack} />
      <Table
        label="Variables"
        columns={columns}
        rows={stack.Variables ?? []}
        rowKey={displayName}
        pageSize={20}
        empty={
          <Empty title="No stored variables">
            Stored variables replace the .env file, so that every deploy of this stack gets the same values.
          </Empty>
        }
      />
    </Section>
  );
}
