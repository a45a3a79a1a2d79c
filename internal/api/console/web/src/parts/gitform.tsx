// The form with the options of a Git deployment, for a new stack and for an existing one.

import { useState } from "preact/hooks";
import type { FollowSpec, Input } from "../wire";
import { Choice, Field, TextField, type Values } from "./form";

export const gitHosts: Record<string, string> = {
  "": "Off",
  github: "GitHub",
  gitlab: "GitLab",
  gitea: "Gitea or Forgejo",
};

export const isHTTPS = (url: string) => /^\s*https:/i.test(url);

const keepsToken = "Leave empty to keep the stored token.";

export function GitFields({ spec }: { spec?: FollowSpec }) {
  const [url, setURL] = useState(spec?.URL ?? "");
  const [report, setReport] = useState(spec?.Report ?? "");

  return (
    <>
      <Field
        label="Repository URL"
        name="url"
        required
        placeholder="https://github.com/acme/shop.git"
        value={url}
        onInput={(event) => setURL(event.currentTarget.value)}
        hint="For an SSH URL, such as git@github.com:acme/shop.git, Shoal creates a deploy key."
      />
      {isHTTPS(url) && (
        <Field
          label="Access token"
          name="token"
          type="password"
          autocomplete="new-password"
          hint={spec?.Secret ? keepsToken : "Only for a private repository. Enter TOKEN or USER:TOKEN."}
        />
      )}
      <div class="halves">
        <Field label="Branch or tag" name="ref" placeholder="the default branch" defaultValue={spec?.Ref} />
        <Field
          label="Compose files or folder"
          name="files"
          placeholder="compose.yaml"
          defaultValue={spec?.Files?.join(", ")}
        />
      </div>
      <Choice
        label="Commit status"
        name="report"
        options={gitHosts}
        initial={report}
        onChoose={setReport}
        hint="Shoal can show the result of each deploy next to the commit on your Git host."
      />
      {report && (
        <Field
          label="API token"
          name="reportToken"
          type="password"
          autocomplete="new-password"
          required={!spec?.ReportSecret}
          hint={spec?.ReportSecret ? keepsToken : "The token needs permission to write commit statuses."}
        />
      )}
      {(isHTTPS(url) || report) && (
        <details>
          <summary>Self-hosted Git server</summary>
          <div class="column">
            <TextField
              label="CA certificate"
              name="ca"
              rows={3}
              defaultValue={spec?.CACert}
              hint="In PEM format, if a private authority has signed the server's certificate."
            />
            {report && (
              <Field
                label="Web address"
                name="reportURL"
                defaultValue={spec?.ReportURL}
                hint="Only if the server's pages use another port or a path prefix."
              />
            )}
          </div>
        </details>
      )}
    </>
  );
}

/** Returns the input for the values of GitFields. The options of spec that the form lacks stay as they are. */
export function readGitFields(values: Values, spec?: FollowSpec): Partial<Input> {
  const [url, refInURL] = values.url.trim().split("#");
  return {
    Git: {
      ...spec,
      URL: url,
      Ref: values.ref.trim() || refInURL,
      Files: values.files
        .split(",")
        .map((name) => name.trim())
        .filter(Boolean),
      CACert: values.ca,
      Report: values.report,
      ReportSecret: values.report && spec?.ReportSecret,
      ReportURL: values.reportURL?.trim(),
    },
    GitToken: values.token?.trim(),
    ReportToken: values.reportToken?.trim(),
  };
}
