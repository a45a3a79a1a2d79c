import type { ComponentProps } from "preact";
import { useId, useState } from "preact/hooks";
import { asFailure, type Failure } from "../api";
import { type Children, ErrorNotice } from "./basics";
import { closeDialog, Dialog, showToast } from "./dialog";

/** The values of a form's fields, by name. */
export type Values = Record<string, string>;

export const readForm = (form: HTMLFormElement) => Object.fromEntries(new FormData(form)) as Values;

interface Labels {
  label: string;
  hint?: string;
}

function Labeled({ label, hint, children }: Labels & { children: (attributes: object) => Children }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children({
        id,
        "aria-describedby": hint && id + "-hint",
        spellcheck: false,
        autocapitalize: "off",
        autocomplete: "off",
      })}
      {hint && <small id={id + "-hint"}>{hint}</small>}
    </div>
  );
}

export function Field({ label, hint, ...input }: Labels & ComponentProps<"input">) {
  return (
    <Labeled label={label} hint={hint}>
      {(attributes) => <input {...attributes} {...(input as object)} />}
    </Labeled>
  );
}

export function TextField({ label, hint, ...area }: Labels & ComponentProps<"textarea">) {
  return (
    <Labeled label={label} hint={hint}>
      {(attributes) => <textarea rows={5} {...attributes} {...area} />}
    </Labeled>
  );
}

interface ChoiceProps extends Labels {
  name?: string;
  /** The texts of the options, by value. */
  options: Record<string, string>;
  initial?: string;
  onChoose?: (value: string) => void;
}

export function Choice({ label, hint, name, options, initial, onChoose }: ChoiceProps) {
  const [chosen, setChosen] = useState(initial ?? Object.keys(options)[0]);
  const choose = (value: string) => {
    setChosen(value);
    onChoose?.(value);
  };

  return (
    <Labeled label={label} hint={hint}>
      {(attributes) => (
        <select {...attributes} name={name} value={chosen} onInput={(event) => choose(event.currentTarget.value)}>
          {Object.entries(options).map(([value, text]) => (
            <option value={value}>{text}</option>
          ))}
        </select>
      )}
    </Labeled>
  );
}

interface FormProps {
  verb: string;
  danger?: boolean;
  /** What it throws is shown in the form, which keeps its values. */
  onSubmit: (values: Values) => unknown;
  children?: Children;
}

export function Form({ verb, danger, onSubmit, children }: FormProps) {
  const [{ busy, error }, setState] = useState<{ busy?: boolean; error?: Failure }>({});

  async function submit(event: Event) {
    event.preventDefault();
    if (busy) return;

    setState({ busy: true });
    try {
      await onSubmit(readForm(event.target as HTMLFormElement));
      setState({});
    } catch (error) {
      setState({ error: asFailure(error) });
    }
  }

  return (
    <form class="column" onSubmit={submit}>
      {children}
      <ErrorNotice error={error} />
      <div class="controls end">
        <button class={danger ? "danger" : "primary"} aria-disabled={busy}>
          {verb}
        </button>
      </div>
    </form>
  );
}

/** A dialog that closes when its form has succeeded. */
export function FormDialog({ title, onSubmit, ...form }: FormProps & { title: string }) {
  async function submit(values: Values) {
    const element = document.querySelector("dialog")!;
    try {
      await onSubmit(values);
    } catch (error) {
      if (element.open) throw error;
      showToast(`${title}: ${asFailure(error).message}`);
    }

    if (element.open) closeDialog(); // and not a later one
  }

  return (
    <Dialog title={title}>
      <Form {...form} onSubmit={submit} />
    </Dialog>
  );
}
