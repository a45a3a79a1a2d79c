// The page that creates a stack from a Git repository. The stack's own page then asks for whatever is missing.

import { useStatus } from "../live";
import { Page } from "../parts/basics";
import { Field, Form, TextField, type Values } from "../parts/form";
import { GitFields, readGitFields } from "../parts/gitform";
import { perform } from "../parts/perform";
import { readSafePolicy, SafePolicyField } from "../parts/safepolicy";
import { link, navigate } from "../router";

const sources = { edit: "Compose file", connect: "Git repository" };

/** Switches between the two pages that create a stack. */
export function SourcePicker({ current }: { current: keyof typeof sources }) {
  return (
    <div class="controls">
      <div class="segments" role="group" aria-label="Source of the stack">
        {Object.entries(sources).map(([page, text]) => (
          <button aria-pressed={page === current} onClick={() => navigate(link(page), "replaceState")}>
            {text}
          </button>
        ))}
      </div>
    </div>
  );
}

async function createStack(values: Values) {
  const name = values.name.trim();
  const address = location.hash;
  const { SafePolicy } = readSafePolicy(values);
  await perform("create-from-git", { ...readGitFields(values), SafePolicy, Target: name, Data: values.variables });
  if (location.hash === address) navigate(link("stack", name));
}

export function ConnectPage() {
  const status = useStatus();
  return (
    <Page title="New stack" crumbs={[["Stacks", link("stacks")]]}>
      <SourcePicker current="connect" />
      <div class="card padded narrow">
        <Form verb="Create and deploy" onSubmit={createStack}>
          <p>Shoal builds and deploys the repository's Compose file now, and again after each push.</p>
          <Field label="Name of the stack" name="name" required />
          <GitFields />
          <TextField
            label="Variables"
            name="variables"
            rows={3}
            hint="Optional. One NAME=value per line, as in a .env file. Shoal asks for missing variables before it builds."
          />
          {status?.Admin && <SafePolicyField />}
        </Form>
      </div>
    </Page>
  );
}
