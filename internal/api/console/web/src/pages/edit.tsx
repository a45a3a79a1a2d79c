// The editor of a stack's Compose files.

import { useState } from "preact/hooks";
import { Failure } from "../api";
import { useView } from "../live";
import { PlanView, usePlan } from "../parts/action";
import { ErrorNotice, Loaded, Notice, Page, Prose, Section } from "../parts/basics";
import { Diff } from "../parts/diff";
import { Editor } from "../parts/editor";
import { RemedyButton } from "../parts/findings";
import { Field, TextField } from "../parts/form";
import { displayName } from "../parts/variables";
import { link, navigate, useParams } from "../router";
import type { File as TextFile, Input, Source, Stack } from "../wire";
import { SourcePicker } from "./connect";
import { stackCrumbs } from "./service";

const example = 'services:\n  web:\n    image: nginx:alpine\n    ports:\n      - "8080:80"\n';
const maxAttachmentBytes = 1 << 20;

interface Draft {
  /** The source when editing began. */
  base: Source;
  name: string;
  files: TextFile[];
  variables: string;
  attachments: TextFile[];
  prune: boolean;
  acceptCorrections: boolean;
}

interface DraftProps {
  draft: Draft;
  update: (changes: Partial<Draft>) => void;
}

// Drafts outlast a visit to another page. They may hold secrets, so they are not stored.
const drafts = new Map<string, Draft>();
export const hasDrafts = () => drafts.size > 0;
addEventListener("beforeunload", (event) => hasDrafts() && event.preventDefault());

/** Returns a source's files with the line endings that a text area has. */
function filesOf(source: Source): TextFile[] {
  return (source.Files ?? []).map(({ Name, Text }) => ({ Name, Text: Text.replace(/\r\n?/g, "\n") }));
}

const baseName = (path: string) => path.split(/[/\\]/).at(-1)!;

function newDraft(name: string, base: Source): Draft {
  const files = base.Files?.length ? filesOf(base) : [{ Name: "compose.yaml", Text: name ? "" : example }];
  const attachments = base.Attachments ?? [];
  return { base, name, files, variables: "", attachments, prune: false, acceptCorrections: false };
}

function toInput(
  { base, name, files, variables, attachments, prune, acceptCorrections }: Draft,
  isNew: boolean,
): Input {
  if (!name.trim()) throw new Failure("Enter a name for the stack.");

  const env = variables ? [{ Name: ".env", Text: variables }] : [];
  return {
    Target: name.trim(),
    Revision: base.Latest,
    Files: files,
    Attachments: [...attachments, ...env],
    Prune: prune,
    IsNew: isNew,

    AcceptCorrections: acceptCorrections,
  };
}

async function readAttachment(file: File): Promise<TextFile> {
  if (file.size > maxAttachmentBytes) throw new Failure(`${file.name} is larger than 1 MiB.`);

  try {
    return {
      Name: file.name,
      Text: new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(await file.arrayBuffer()),
    };
  } catch {
    throw new Failure(`${file.name} is not UTF-8 text. Deploy this stack with \`shoal stack deploy\`.`);
  }
}

function Attachments({ draft: { variables, attachments }, update }: DraftProps) {
  const [error, setError] = useState<Failure>();

  function attach(event: Event) {
    setError(undefined);
    const input = event.target as HTMLInputElement;
    const files = [...input.files!];
    input.value = ""; // or choosing a file again, after editing it, would be no change

    Promise.all(files.map(readAttachment)).then(
      (added) =>
        update({
          attachments: [...attachments.filter((old) => !added.some((file) => file.Name === old.Name)), ...added],
        }),
      setError,
    );
  }

  function rename(i: number, event: Event) {
    update({ attachments: attachments.with(i, { ...attachments[i], Name: (event.target as HTMLInputElement).value }) });
  }

  return (
    <details>
      <summary>Variables and other files</summary>
      <div class="column">
        <TextField
          label="Variables"
          hint="One NAME=value per line, as in a .env file. Shoal stores them as the stack's variables, for this and later deploys."
          value={variables}
          onInput={(event) => update({ variables: event.currentTarget.value })}
        />
        <Field label="Files that the Compose file refers to" type="file" multiple onChange={attach} />
        <ErrorNotice error={error} />
        {attachments.map((file, i) => (
          <div class="heading">
            <Field label={`Path of file ${i + 1}`} value={file.Name} onInput={(event) => rename(i, event)} />
            <button
              aria-label={`Remove file ${i + 1}`}
              onClick={() => update({ attachments: attachments.toSpliced(i, 1) })}
            >
              Remove
            </button>
          </div>
        ))}
      </div>
    </details>
  );
}

function Files({ draft, update }: DraftProps) {
  return (
    <>
      {draft.files.map(({ Name, Text }, i) => (
        <Section title={baseName(Name)}>
          <Editor
            label={baseName(Name)}
            text={Text}
            onEdit={(Text) => update({ files: draft.files.with(i, { Name, Text }) })}
          />
        </Section>
      ))}
      <label class="check">
        <input
          type="checkbox"
          checked={draft.prune}
          onChange={(event) => update({ prune: event.currentTarget.checked })}
        />
        Remove services that are not in the file
      </label>
      <Attachments draft={draft} update={update} />
    </>
  );
}

function Diffs({ from, to }: { from: TextFile[]; to: TextFile[] }) {
  return <>{to.map((file, i) => from[i] && <Diff name={baseName(file.Name)} from={from[i].Text} to={file.Text} />)}</>;
}

/** Shows what somebody else has deployed since the editing began. */
function Overtaken({ draft, update, source }: DraftProps & { source: Source }) {
  return (
    <>
      <Notice tone="warning">
        Revision {source.Latest} was deployed while you were editing. Copy its changes into your text, or deploying will
        undo them.
      </Notice>
      <Diffs from={filesOf(draft.base)} to={filesOf(source)} />
      <div class="controls">
        <button onClick={() => update({ base: source })}>Continue with my text</button>
      </div>
    </>
  );
}

/** Says what the user should know before editing a stack's files. */
function Caveats({ name, revision }: { name: string; revision: number }) {
  const stack = useView<Stack>("stack/" + name).data;
  const failed = stack?.Revisions?.find((r) => r.Number === revision && r.State === "failed");
  const live = stack?.Revisions?.find((r) => r.WasLive && r.Number !== revision);

  return (
    <>
      {stack?.Follow && (
        <Notice tone="warning">
          This stack is deployed from <code>{stack.Follow.Source}</code>. The next push undoes your edit, unless you
          also commit it there.
        </Notice>
      )}
      {failed && (
        <Notice tone="warning">
          <p>
            These are the files of revision {revision}, which failed{failed.Reason ? ": " : "."}
            <Prose text={failed.Reason ?? ""} />
          </p>
          {live && (
            <a href={link("edit", name, { revision: String(live.Number) })}>
              Edit revision {live.Number}, the last that was live
            </a>
          )}
        </Notice>
      )}
      {stack?.Unstored && (
        <Notice tone="warning">
          Shoal does not have the values of {stack.Unstored.map(displayName).join(", ")}. Enter or attach them under
          "Variables and other files".
        </Notice>
      )}
    </>
  );
}

function Workbench({ name, view, source }: { name: string; view: string; source: Source }) {
  const plan = usePlan("deploy");
  const draft = drafts.get(view) ?? newDraft(name, source);
  const overtaken = source.Latest !== draft.base.Latest && !plan.busy;

  function update(changes: Partial<Draft>) {
    drafts.set(view, { ...draft, ...changes });
    plan.discard();
  }

  function discard() {
    drafts.delete(view);
    plan.discard();
  }

  /** Returns the control of a remedy that changes the draft, and plans again. */
  function offer(text: string, changes: Partial<Draft>) {
    function accept() {
      update(changes);
      plan.request(() => toInput({ ...draft, ...changes }, !name));
    }
    return () => <RemedyButton text={text} onClick={accept} />;
  }

  async function deploy() {
    const address = location.hash;
    if (overtaken || !(await plan.apply())) return;

    // The user may have typed on, or gone elsewhere, in the meantime.
    if ((drafts.get(view) ?? draft) !== draft) return;
    drafts.delete(view);
    if (location.hash === address) navigate(link("stack", draft.name.trim()));
  }

  const button = plan.preview?.Changes?.length ? (
    <button key="deploy" class="primary" aria-disabled={!plan.ready || overtaken} onClick={deploy}>
      Deploy this change
    </button>
  ) : null;

  return (
    <Page
      title={name ? "Edit " + name : "New stack"}
      crumbs={name ? stackCrumbs(name) : [["Stacks", link("stacks")]]}
      summary={draft.base.Revision > 0 && `From revision ${draft.base.Revision}`}
      actions={drafts.has(view) && <button onClick={discard}>Discard my edits</button>}
    >
      {!name && <SourcePicker current="edit" />}
      {name && !source.Files?.length && (
        <Notice tone="warning">
          Shoal has no stored Compose file for this stack. Paste the file below, and Shoal stores it when you deploy.
        </Notice>
      )}
      {name && <Caveats name={name} revision={draft.base.Revision} />}
      {overtaken && <Overtaken draft={draft} update={update} source={source} />}
      <div class="halves">
        <div class="column">
          {!name && (
            <Field
              label="Name of the stack"
              value={draft.name}
              onInput={(event) => update({ name: event.currentTarget.value })}
            />
          )}
          <Files draft={draft} update={update} />
        </div>
        <div class="review">
          <Section
            title="Changes"
            actions={
              <button
                class={button ? "" : "primary"}
                onClick={() => plan.busy || plan.request(() => toInput(draft, !name))}
              >
                Show changes
              </button>
            }
          >
            <Diffs from={filesOf(draft.base)} to={draft.files} />
            <PlanView
              plan={plan}
              controls={{
                prune: offer("Remove these services", { prune: true }),
                "accept-corrections": offer("Show the behavior changes", { acceptCorrections: true }),
              }}
            />
            {draft.acceptCorrections && (
              <label class="check">
                <input
                  type="checkbox"
                  checked={draft.acceptCorrections}
                  onChange={(event) => update({ acceptCorrections: event.currentTarget.checked })}
                />
                Accept the behavior changes
              </label>
            )}

            {button ? (
              <div class="controls end">{button}</div>
            ) : (
              <p class="muted">You can review the changes before anything is deployed.</p>
            )}
          </Section>
        </div>
      </div>
    </Page>
  );
}

function ExistingStack({ name }: { name: string }) {
  const { revision } = useParams();
  const view = ["source", name, revision].filter(Boolean).join("/");
  return (
    <Loaded from={useView<Source>(view)}>
      {(source) => <Workbench key={view} name={name} view={view} source={source} />}
    </Loaded>
  );
}

export function EditPage({ name }: { name: string }) {
  return name ? <ExistingStack name={name} /> : <Workbench name="" view="" source={{ Revision: 0, Latest: 0 }} />;
}
