// A stack's Git deployment: what it needs from the user, the running build, and the earlier attempts.

import { get, useLoaded } from "../api";
import type { Attempt, Commit, DeployKey, Follow, FollowResult, Stack } from "../wire";
import { ActionButtons } from "./action";
import { Ago, Badge, Command, ErrorNotice, Facts, Notice, Prose, Section } from "./basics";
import { BuildLog } from "./buildlog";
import { Dialog, DialogButton } from "./dialog";
import { Form, FormDialog } from "./form";
import { GitFields, gitHosts, isHTTPS, readGitFields } from "./gitform";
import { perform } from "./perform";
import { type Column, Table } from "./table";
import { missingVariablesAction } from "./variables";

interface Props {
  stack: Stack;
  follow: Follow;
}

const toneOfEndState: Record<string, string> = { deployed: "good", failed: "critical", superseded: "idle" };

export function CommitLine({ ID, Subject }: Commit) {
  return (
    <>
      <code title={ID}>{ID.slice(0, 7)}</code> {Subject}
    </>
  );
}

function ResultBadge({ State = "deploying" }: FollowResult) {
  return <Badge state={State === "on trial" ? "canary phase" : State} tone={toneOfEndState[State]} />;
}

function Result(result: FollowResult) {
  if (!result.Commit || !result.State) return <>None yet</>;
  return (
    <>
      <p>
        <CommitLine {...result.Commit} />
      </p>
      <ResultBadge {...result} /> <Ago time={result.At} />
    </>
  );
}

function PublicKey({ stack }: { stack: string }) {
  const { data, error } = useLoaded(() => get<DeployKey>("views/deploy-key/" + stack));
  if (!data?.PublicKey) return <ErrorNotice error={error} />;
  return (
    <>
      <p>Add this deploy key in the repository's settings on your Git host. Read access is enough.</p>
      <Command text={data.PublicKey} />
    </>
  );
}

/** Asks for what the swarm needs to read the repository: a deploy key on the Git host, and a confirmed host key. */
function Connection({ stack, follow: { Spec, Unreachable, HostKey, OfferedHostKey } }: Props) {
  if (!Unreachable && !OfferedHostKey) return null;

  const reason = (
    <Notice tone="warning">
      Shoal cannot read the repository: <Prose text={Unreachable ?? ""} />
    </Notice>
  );
  if (!Spec || stack.Parent) return reason;

  const retry = () => perform("sync-stack", { Target: stack.Name });
  const trust = () => perform("change-git-settings", { Target: stack.Name, Git: { ...Spec, HostKey: OfferedHostKey } });
  const hasChangedKey = Boolean(HostKey && OfferedHostKey);
  return (
    <div class="card padded">
      <Form
        verb={OfferedHostKey ? "Trust this host and deploy" : "Retry and deploy"}
        danger={hasChangedKey}
        onSubmit={OfferedHostKey ? trust : retry}
      >
        {!OfferedHostKey && reason}
        {hasChangedKey && (
          <Notice tone="critical">
            The Git host's key has changed from <code>{HostKey}</code>. Somebody may be intercepting the connection.
          </Notice>
        )}
        {!isHTTPS(Spec.URL) && !hasChangedKey && <PublicKey stack={stack.Name} />}
        {OfferedHostKey && (
          <p>
            Check that this fingerprint matches the SSH host key that your Git host publishes:{" "}
            <code>{OfferedHostKey}</code>
          </p>
        )}
      </Form>
    </div>
  );
}

function AllowButton({ stack, attempt: { NeedsAllow, Result } }: { stack: string; attempt: Attempt }) {
  const allow = () => perform("sync-stack", { Target: stack, Allow: NeedsAllow, Commit: Result.Commit?.ID });
  return (
    <DialogButton text="Deploy anyway">
      <FormDialog title="Deploy this commit anyway" verb="Deploy anyway" danger onSubmit={allow}>
        <pre class="quoted">{Result.Error}</pre>
        <p>This allows these changes for this commit only. Shoal checks later commits as usual.</p>
      </FormDialog>
    </DialogButton>
  );
}

/** Says why the last commit failed, with a button if the user can fix that here. */
function FailedCommit({ stack, follow: { Tried, Attempts } }: Props) {
  if (Tried.State !== "failed") return null;

  const attempt = Attempts?.[0];
  if (attempt?.MissingVariables && !stack.Parent) {
    return (
      <Notice tone="warning">
        <div class="column">
          <p>
            The last commit uses variables that have no value: <code>{attempt.MissingVariables.join(", ")}</code>
          </p>
          <div class="controls">
            <ActionButtons actions={[missingVariablesAction(stack.Name, attempt.MissingVariables)]} can={stack.Can} />
          </div>
        </div>
      </Notice>
    );
  }

  return (
    <Notice tone="critical">
      The last commit failed. Push a fix, or use Sync to try the commit again.
      {Tried.Error && <pre class="quoted">{Tried.Error}</pre>}
      {attempt?.NeedsAllow && stack.Can?.includes("sync-stack") && <AllowButton stack={stack.Name} attempt={attempt} />}
    </Notice>
  );
}

function Warnings({ Stopped, Tried, ReportError }: Follow) {
  return (
    <>
      {Stopped && (
        <Notice tone="critical">
          Shoal has stopped deploying new commits: <Prose text={Stopped} />
        </Notice>
      )}
      {ReportError && (
        <Notice tone="warning">
          Shoal cannot post commit statuses: <Prose text={ReportError} />
        </Notice>
      )}
      {Tried.Warnings && (
        <Notice tone="warning">
          The last commit has warnings.<pre class="quoted">{Tried.Warnings}</pre>
        </Notice>
      )}
    </>
  );
}

function GitButtons({ stack: { Name, Can, Parent }, follow: { Spec } }: Props) {
  return (
    <>
      {Can?.includes("disconnect-git") && !Parent && (
        <DialogButton text="Disconnect">
          <FormDialog
            title="Disconnect the repository"
            verb="Disconnect"
            danger
            onSubmit={() => perform("disconnect-git", { Target: Name })}
          >
            <p>Shoal stops deploying new commits, and forgets the build logs. The services keep running.</p>
          </FormDialog>
        </DialogButton>
      )}
      {Can?.includes("change-git-settings") && Spec && !Parent && (
        <DialogButton text="Git settings">
          <FormDialog
            title="Git settings"
            verb="Save and deploy"
            onSubmit={(values) => perform("change-git-settings", { ...readGitFields(values, Spec), Target: Name })}
          >
            <GitFields spec={Spec} />
            {!isHTTPS(Spec.URL) && <PublicKey stack={Name} />}
            <p class="muted">Saving deploys the latest commit, which undoes a rollback.</p>
          </FormDialog>
        </DialogButton>
      )}
      {Can?.includes("sync-stack") && (
        <DialogButton text="Sync" label={"Sync " + Name}>
          <FormDialog title={"Sync " + Name} verb="Sync" onSubmit={() => perform("sync-stack", { Target: Name })}>
            <p>
              Shoal deploys the latest commit, even if it failed before. This undoes a rollback and any manual changes.
            </p>
          </FormDialog>
        </DialogButton>
      )}
    </>
  );
}

function LogButton({ stack, attempt: { ID, Result } }: { stack: string; attempt: Attempt }) {
  const title = "Log of " + (Result.Commit?.ID.slice(0, 7) ?? "this attempt");
  return (
    <DialogButton text="Log" label={title}>
      <Dialog title={title} wide>
        {Result.Error && (
          <Notice tone="critical">
            <Prose text={Result.Error} />
          </Notice>
        )}
        <BuildLog stack={stack} attempt={ID} />
      </Dialog>
    </DialogButton>
  );
}

function Attempts({ stack, follow: { Attempts: attempts = [], Spec } }: Props) {
  const seesLogs = Boolean(Spec);
  const running = attempts.find((a) => !toneOfEndState[a.Result.State ?? ""]);
  const columns: Column<Attempt>[] = [
    { title: "Commit", cell: (a) => a.Result.Commit && <CommitLine {...a.Result.Commit} /> },
    { title: "Result", cell: (a) => <ResultBadge {...a.Result} /> },
    { title: "Started", cell: (a) => <Ago time={a.StartedAt} /> },
  ];
  if (seesLogs)
    columns.push({ title: "Actions", kind: "actions", cell: (a) => <LogButton stack={stack.Name} attempt={a} /> });

  return (
    <>
      {running && seesLogs && <BuildLog key={running.ID} stack={stack.Name} attempt={running.ID} />}
      <Table label="Attempts" columns={columns} rows={attempts} rowKey={(a) => a.ID} pageSize={3} />
    </>
  );
}

export function FollowSection({ stack }: { stack: Stack }) {
  const follow = stack.Follow;
  if (!follow) return null;

  const { Source, Spec, Owner, Unfenced, Tried, Changed } = follow;
  const live = stack.Revisions?.find((r) => r.State === "live"); // after a rollback, not the last deployed commit
  const differs = Changed.Commit && Changed.Commit.ID !== Tried.Commit?.ID;
  return (
    <Section title="Git" actions={<GitButtons stack={stack} follow={follow} />}>
      <Connection stack={stack} follow={follow} />
      <FailedCommit stack={stack} follow={follow} />
      <Warnings {...follow} />
      <Attempts stack={stack} follow={follow} />
      <Facts
        of={[
          [
            "Live now",
            live && (
              <>
                Revision {live.Number}, {live.Commit ? <CommitLine {...live.Commit} /> : "not from Git"}
              </>
            ),
          ],
          ["Repository", Source],
          ["Last commit", !follow.Attempts && <Result {...Tried} />],
          ["Last commit that changed the stack", differs && <Result {...Changed} />],
          ["Commit status", Spec?.Report && gitHosts[Spec.Report]],
          ["Set up by", Unfenced ? `${Owner}, with the admin role: anyone who can push has root access` : Owner],
        ]}
      />
    </Section>
  );
}
