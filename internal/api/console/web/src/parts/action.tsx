// Actions on the swarm. Each shows what it will do, and applies only what was shown.

import { useEffect, useRef, useState } from "preact/hooks";
import { asFailure, Failure, post } from "../api";
import { useObstacle } from "../live";
import type { Change, Input, Preview } from "../wire";
import { type Children, ErrorNotice, Notice } from "./basics";
import { closeDialog, Dialog, openDialog, showToast } from "./dialog";
import { type Controls, needsConsent, PlanFindings } from "./findings";
import { readForm, type Values } from "./form";
import { perform } from "./perform";

const typingPause = 300;

interface Plan {
  input?: Input;
  preview?: Preview | null;
  error?: Failure;
  busy?: boolean;
  /** The values of the remedies that the user has accepted in this preview. */
  allowed?: string[];
}

function describeApplyError(error: Failure): Failure {
  if (error.preview)
    return new Failure("Somebody changed this in the meantime, so nothing was applied. Check the new changes below.");
  if (error.status === 0)
    return new Failure(
      "There was no response, so the change may or may not have been applied. Check before you repeat it.",
    );
  return error;
}

/** Holds the preview of an action. New input cancels the preview under way, but never a confirmed change. */
export function usePlan(action: string) {
  const [plan, setPlan] = useState<Plan>({});
  const latest = useRef(new AbortController());
  useEffect(() => () => latest.current.abort(), []);

  const obstacle = useObstacle();
  const hasOpenQuestion = plan.preview?.Findings?.some(
    (f) => needsConsent(f) && !plan.allowed?.includes(f.Remedy?.Allow ?? ""),
  );
  const ready = Boolean(plan.preview?.Changes?.length) && !hasOpenQuestion && !plan.busy && !obstacle;

  const allow = (allowed: string[]) => setPlan({ ...plan, allowed });

  function discard() {
    latest.current.abort();
    setPlan({});
  }

  /** Returns the function that shows the result. That reports whether the result was still wanted. */
  function begin(pending: Plan): (result: Plan) => boolean {
    latest.current.abort();
    latest.current = new AbortController();
    const { signal } = latest.current;

    setPlan({ ...pending, busy: true });
    return (result) => {
      if (!signal.aborted) setPlan(result);
      return !signal.aborted;
    };
  }

  async function request(makeInput: () => Input) {
    const finish = begin({});
    let input: Input | undefined;
    try {
      input = makeInput();
      finish({ input, preview: await post<Preview>(`actions/${action}/preview`, input, latest.current.signal) });
    } catch (error) {
      finish({ input, error: asFailure(error) });
    }
  }

  /** Reports whether the previewed change was applied. */
  async function apply(): Promise<boolean> {
    if (!ready) return false;

    const { input, preview, allowed } = plan;
    const finish = begin({ input, preview, allowed });
    try {
      await perform(action, { ...input, Basis: preview!.Basis, Allow: allowed });
      return true;
    } catch (thrown) {
      const error = asFailure(thrown);
      const shown = finish({ input, preview: error.preview ?? preview, error: describeApplyError(error) });
      if (!shown) showToast(`Changing ${input!.Target} failed: ${error.message}`);
      return false;
    }
  }

  return { ...plan, obstacle, ready, allow, discard, request, apply };
}

function ChangeItem({ change }: { change: Change }) {
  const tone = { create: "good", start: "good", stop: "warning", remove: "critical" }[change.Action] ?? "busy";
  return (
    <li>
      <p>
        <span class={"badge " + tone}>{change.Action}</span> {change.Kind} <strong>{change.Name}</strong>
      </p>
      {change.Fields?.map(({ Path, From, To }) => (
        <p class="changed">
          <span class="muted">{Path}</span> {From ? <del>{From}</del> : "unset"} → {To ? <ins>{To}</ins> : "unset"}
        </p>
      ))}
      {change.Effect && <p>{change.Effect}</p>}
      {change.Notes?.map((text) => (
        <p class="muted">{text}</p>
      ))}
    </li>
  );
}

export function Changes({ list }: { list?: Change[] | null }) {
  if (!list?.length) return null;
  return (
    <ul class="card changes">
      {list.map((change) => (
        <ChangeItem change={change} />
      ))}
    </ul>
  );
}

export function PlanView({
  plan: { input, preview, error, busy, obstacle, allowed, allow, request },
  stack = input?.Target ?? "",
  controls,
}: {
  plan: ReturnType<typeof usePlan>;
  stack?: string;
  controls?: Controls;
}) {
  // A refusal that comes without a plan cannot be allowed, so its message has to say what else to do.
  const causes = error?.findings?.every((f) => !f.Remedy?.Allow) ? error.findings : undefined;
  const warnings = (preview?.Warnings ?? []).map((Text) => ({ Code: "", Severity: "warning", Text }));
  const findings = causes ?? [...(preview?.Findings ?? []), ...warnings];

  return (
    <div class="column" aria-live="polite">
      {obstacle && <Notice tone="warning">{obstacle}</Notice>}
      {!causes && <ErrorNotice error={error} />}
      <PlanFindings
        findings={findings}
        stack={stack}
        allowed={allowed}
        onAllow={allow}
        onChange={() => request(() => input!)}
        controls={controls}
      />
      <Changes list={preview?.Changes} />
      {preview && !preview.Changes?.length && !findings.some(needsConsent) && (
        <p class="muted">This changes nothing.</p>
      )}
      {busy && <p class="muted">{preview ? "Applying…" : "Calculating the changes…"}</p>}
    </div>
  );
}

export interface Action {
  /** As in the server's table of actions. */
  name: string;
  verb: string;
  title: string;
  target: string;
  /** The stack of the target, unless that is one itself. */
  stack?: string;
  danger?: boolean;
  fields?: Children;
  /** Turns the values of the fields into arguments, or throws a Failure. */
  read?: (values: Values) => Partial<Input>;
  onDone?: (preview: Preview) => void;
}

function ActionDialog({ name, verb, title, target, stack, danger, fields, read, onDone }: Action) {
  const plan = usePlan(name);
  const form = useRef<HTMLFormElement>(null);
  const [edits, setEdits] = useState(0);

  useEffect(() => {
    const request = () =>
      form.current?.checkValidity() && plan.request(() => ({ Target: target, ...read?.(readForm(form.current!)) }));
    const timer = setTimeout(request, edits && typingPause);
    return () => clearTimeout(timer);
  }, [edits, plan.obstacle]);

  function edit() {
    plan.discard();
    setEdits((n) => n + 1);
  }

  async function submit(event: Event) {
    event.preventDefault();
    const applied = await plan.apply();
    if (!applied || !form.current) return;

    closeDialog();
    onDone?.(plan.preview!);
  }

  return (
    <Dialog title={title}>
      <form ref={form} class="column" onInput={edit} onSubmit={submit}>
        {fields}
        <PlanView plan={plan} stack={stack} />
        <div class="controls end">
          <button type="button" onClick={closeDialog}>
            Cancel
          </button>
          <button class={danger ? "danger" : "primary"} aria-disabled={!plan.ready}>
            {verb}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

export const openAction = (action: Action) => openDialog(<ActionDialog {...action} />);

/** Shows a button for each of the actions that the user can take. */
export function ActionButtons({ actions, can }: { actions: Action[]; can?: string[] | null }) {
  const obstacle = useObstacle();
  return (
    <>
      {actions
        .filter((action) => can?.includes(action.name))
        .map((action) => (
          <button
            type="button"
            key={action.title}
            aria-label={action.title}
            title={obstacle}
            onClick={() => openAction(action)}
          >
            {action.verb}
          </button>
        ))}
    </>
  );
}
