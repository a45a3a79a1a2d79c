// The step of `shoal context login` in the browser. Its link ends in #login=CHALLENGE.PORT, or has no port if the
// terminal is on another machine.

import { useState } from "preact/hooks";
import { post } from "../api";
import { useCell } from "../cell";
import { live, useStatus } from "../live";
import { Command, Loaded, Notice, Page } from "../parts/basics";
import { Form } from "../parts/form";
import { link } from "../router";
import type { SignInForm } from "../wire";

const title = "Sign in a terminal";

function Code({ code }: { code: string }) {
  return (
    <Page title={title}>
      <div class="card padded column">
        <p>Paste this code into your terminal. The code works once, and expires in 5 minutes.</p>
        <Command text={code} />
        <Notice tone="warning">
          Do not share this code. With it, the person who created this link can act as you.
        </Notice>
      </div>
    </Page>
  );
}

export function ConfirmLogin() {
  const status = useStatus();
  const { failure } = useCell(live);
  const [code, setCode] = useState("");
  const [, challenge, port] = /^#login=([\w-]{43})(?:\.([1-5]?\d{1,4}|6[0-5]\d{3}))?$/.exec(location.hash) ?? [];
  const terminal = port && `http://127.0.0.1:${port}/?state=${challenge}`;

  async function confirm() {
    const { Key } = await post<SignInForm>("../auth/confirm", { Key: challenge });
    if (terminal) location.replace(`${terminal}&code=${Key}`);
    else setCode(Key!);
  }

  if (code) return <Code code={code} />;
  if (!challenge) {
    return (
      <Page title={title}>
        <Notice tone="critical">This link is incomplete. Copy the whole link from the terminal.</Notice>
      </Page>
    );
  }

  return (
    <Loaded from={{ data: status, error: failure }}>
      {({ User, Roles }) => (
        <Page title={title}>
          <div class="card padded">
            <Form verb="Confirm" onSubmit={confirm}>
              <p>
                For 24 hours, a terminal will act as <strong>{User}</strong>, with the roles <strong>{Roles}</strong>.
              </p>
              <p>
                Confirm only if you have just run <code>shoal context login</code> yourself.
              </p>
            </Form>
          </div>
          <a href={terminal || link("")}>Cancel</a>
        </Page>
      )}
    </Loaded>
  );
}
