// The Git repository that a stack follows.

import type { Commit, Follow, FollowResult, Stack } from "../wire";
import { perform } from "./action";
import { Ago, Badge, Facts, Notice, Prose, Section } from "./basics";
import { DialogButton } from "./dialog";
import { FormDialog } from "./form";

export function CommitLine({ ID, Subject }: Commit) {
  return (
    <>
      <code title={ID}>{ID.slice(0, 7)}</code> {Subject}
    </>
  );
}

function Result({ Commit, State, At }: FollowResult) {
  if (!Commit || !State) return <>None yet</>;
  return (
    <>
      <p>
        <CommitLine {...Commit} />
      </p>
      <Badge state={State} tone={State === "deployed" ? "good" : undefined} /> <Ago time={At} />
    </>
  );
}

function Trouble({ Stopped, Unreachable, Tried }: Follow) {
  return (
    <>
      {Stopped && (
        <Notice tone="critical">
          No commit is deployed any more: <Prose text={Stopped} />
        </Notice>
      )}
      {Unreachable && (
        <Notice tone="warning">
          The repository cannot be read: <Prose text={Unreachable} />
        </Notice>
      )}
      {Tried.Warnings && (
        <Notice tone="warning">
          The last commit has warnings.<pre class="quoted">{Tried.Warnings}</pre>
        </Notice>
      )}
      {Tried.State === "failed" && (
        <Notice tone="critical">
          The last commit failed. Push a change, or try it again with Sync.
          {Tried.Error && <pre class="quoted">{Tried.Error}</pre>}
        </Notice>
      )}
    </>
  );
}

function SyncButton({ Name }: Stack) {
  const title = "Sync " + Name;
  return (
    <DialogButton text="Sync" label={title}>
      <FormDialog title={title} verb="Sync" onSubmit={() => perform("sync-stack", { Target: Name })}>
        <p>The latest commit is deployed, even if it has failed before. That undoes a rollback, and edits by hand.</p>
      </FormDialog>
    </DialogButton>
  );
}

export function FollowSection({ stack }: { stack: Stack }) {
  const follow = stack.Follow;
  if (!follow) return null;

  const { Source, Owner, Unfenced, Tried, Changed } = follow;
  const differs = Changed.Commit && Changed.Commit.ID !== Tried.Commit?.ID;
  return (
    <Section title="Git" actions={stack.Can?.includes("sync-stack") && <SyncButton {...stack} />}>
      <Trouble {...follow} />
      <Facts
        of={[
          ["Follows", Source],
          ["Last commit", <Result {...Tried} />],
          ["Last change of the stack", differs && <Result {...Changed} />],
          ["Set up by", Unfenced ? `${Owner}, as an admin: whoever can push is root` : Owner],
        ]}
      />
    </Section>
  );
}
