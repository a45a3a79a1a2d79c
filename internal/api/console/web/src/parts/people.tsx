// The people, tokens and pipelines that may use a team's listener, for its admins.

import { useState } from "preact/hooks";
import { post } from "../api";
import { dateTime, duration } from "../format";
import { now, useStatus, useView } from "../live";
import type { AccountStatus, Outcome, People as PeopleView, TokenStatus } from "../wire";
import { Ago, Badge, type Children, Command, Empty, ErrorNotice, Facts, Notice, Section } from "./basics";
import { Dialog, DialogButton } from "./dialog";
import { Field, Form, FormDialog, type Values } from "./form";
import { perform } from "./perform";
import { describePolicies, readSafePolicy, SafePolicyField } from "./safepolicy";
import { type Column, Table } from "./table";

function RolesField({ initial }: { initial?: string }) {
  const hint = "visitor, viewer, operator or admin. To limit a role to some stacks: operator:shop viewer:shop-*";
  return (
    <>
      <Field label="Roles" name="Roles" hint={hint} defaultValue={initial} required />
      <SafePolicyField />
    </>
  );
}

interface InvitationProps {
  title: string;
  action: string;
  target?: string;
  children: Children;
}

function InvitationDialog({ title, action, target, children }: InvitationProps) {
  const [outcome, setOutcome] = useState<Outcome>();

  async function submit(values: Values) {
    setOutcome(await post<Outcome>("actions/" + action, { Target: target, ...readSafePolicy(values) }));
    document.querySelector<HTMLElement>("dialog button")?.focus(); // the form goes, and would take the focus along
  }

  return (
    <Dialog title={title}>
      {outcome ? (
        <>
          <Notice tone="good">
            Send this link to the user. The link works once, expires in 24 hours, and is not shown again.
          </Notice>
          <Command text={outcome.Message} />
          {outcome.Policies && <p>{describePolicies(outcome)}</p>}
        </>
      ) : (
        <Form verb="Create the link" onSubmit={submit}>
          {children}
        </Form>
      )}
    </Dialog>
  );
}

function AccountActions({ Name, Grants, SignIn, SignedIn, CI, HasSecondFactor }: AccountStatus) {
  const own = useStatus()?.User === Name; // a reset would end the session before its link is read
  const button = (text: string, title: string, action: string, content: Children) => (
    <DialogButton key={action} text={text} label={title}>
      <FormDialog
        title={title}
        verb={action === "grant" ? "Save" : text}
        danger={action !== "grant"}
        onSubmit={(values) => perform(action, { Target: Name, ...readSafePolicy(values) })}
      >
        {content}
      </FormDialog>
    </DialogButton>
  );

  return (
    <>
      {Boolean(SignedIn?.length) &&
        button("Sign out", `Sign out ${Name}`, "logout", <p>The user's open pages and shells close immediately.</p>)}
      {!CI && button("Roles", `Roles of ${Name}`, "grant", <RolesField initial={Grants?.join(" ")} />)}
      {SignIn !== "OIDC" && !CI && !own && (
        <DialogButton text="Reset" label={`Reset ${Name}`}>
          <InvitationDialog title={`Reset ${Name}`} action="reset" target={Name}>
            <p>The user's password and sessions stop working. The link lets the user choose a new password.</p>
            {HasSecondFactor && <p>The second factor stays, and the link asks for its code.</p>}
          </InvitationDialog>
        </DialogButton>
      )}
      {HasSecondFactor &&
        !own &&
        button(
          "Reset 2FA",
          `Reset 2FA of ${Name}`,
          "reset-factor",
          <p>The user's second factor, recovery codes and sessions stop working. The password stays.</p>,
        )}
      {button(
        "Remove",
        `Remove ${Name}`,
        "remove-account",
        <p>The account's sessions end, and Shoal lists what else it holds. Its entries stay in the audit log.</p>,
      )}
    </>
  );
}

const columns: Column<AccountStatus>[] = [
  { title: "Name", cell: (account) => account.Name },
  { title: "Roles", kind: "text", cell: (account) => account.Grants?.join(", ") },
  { title: "Sign-in", cell: (account) => account.SignIn + (account.HasSecondFactor ? " + 2FA" : "") },
  { title: "Signed in", kind: "text", cell: (account) => account.SignedIn?.join(", ") },
  { title: "Actions", kind: "actions", cell: (account) => <AccountActions {...account} /> },
];

function SecondFactorPolicy({ required }: { required?: boolean }) {
  const [text, action] = required ? ["Make 2FA optional", "optional-factor"] : ["Require 2FA", "require-factor"];
  return (
    <DialogButton text={text}>
      <FormDialog title={text} verb="Save" onSubmit={() => perform(action, { Target: "" })}>
        <p>
          {required
            ? "Users keep their second factors, and can remove them."
            : "Users who have a password but no second factor are signed out, and must set one up to sign in again."}
        </p>
      </FormDialog>
    </DialogButton>
  );
}

function TeamButtons({ Spec, RequiresSecondFactor }: PeopleView) {
  return (
    <>
      <SecondFactorPolicy required={RequiresSecondFactor} />
      <DialogButton text="Invite a person">
        <InvitationDialog title="Invite a person" action="invite">
          <Field label="Name" name="Target" required />
          <RolesField />
        </InvitationDialog>
      </DialogButton>
      {Spec.OIDC && (
        <DialogButton text="Add a group or address">
          <FormDialog
            title="Add a group or address"
            verb="Save"
            onSubmit={(values) => perform("grant", readSafePolicy(values))}
          >
            <Field label="Name" name="Target" hint="group:ops or mail:anna@example.org" required />
            <RolesField />
          </FormDialog>
        </DialogButton>
      )}
    </>
  );
}

function describeCertificate({ CertSecret, SelfSigned }: PeopleView["Spec"]) {
  if (SelfSigned) return "self-signed";
  return CertSecret ? `secret ${CertSecret}` : "automatic (ACME)";
}

function TeamDetails({ Enabled, Spec, Problems, Accounts, RequiresSecondFactor }: PeopleView) {
  if (!Enabled) {
    return (
      <Empty title="The console is not shared with a team" command="shoal console serve --host console.example.org">
        Colleagues can sign in with roles for their stacks, and need no access to the machines.
      </Empty>
    );
  }

  return (
    <>
      {Problems?.map((text) => (
        <Notice tone="warning">{text}</Notice>
      ))}
      <Table
        label="People"
        columns={columns}
        rows={(Accounts ?? []).filter((account) => !account.CI)}
        rowKey={(account) => account.Name}
        empty={<Empty title="Nobody is invited yet" />}
      />
      <Facts
        of={[
          ["Served at", `${Spec.Host || "every manager's address"}, port ${Spec.Port}`],
          ["Certificate", describeCertificate(Spec)],
          ["Second factor", RequiresSecondFactor ? "required for passwords" : "optional"],
          ["OIDC provider", Spec.OIDC?.Issuer],
        ]}
      />
    </>
  );
}

/** As long as the alert token-expires warns. */
const soon = 14 * 24 * 3600e3;

function Expiry({ ExpiresAt, Expired }: TokenStatus) {
  const ms = Date.parse(ExpiresAt);
  const left = `in ${duration(ms - now())}`;
  return (
    <time dateTime={ExpiresAt} title={dateTime(ms)}>
      {Expired ? (
        <Badge state="expired" tone="critical" />
      ) : ms - now() < soon ? (
        <Badge state={"expires " + left} tone="warning" />
      ) : (
        left
      )}
    </time>
  );
}

function RemoveToken({ Name }: TokenStatus) {
  const title = `Remove token ${Name}`;
  return (
    <DialogButton text="Remove" label={title}>
      <FormDialog title={title} verb="Remove" danger onSubmit={() => perform("remove-token", { Target: Name })}>
        <p>
          The token stops working immediately, and its open streams and builds end. Its entries stay in the audit log.
        </p>
      </FormDialog>
    </DialogButton>
  );
}

const tokenColumns: Column<TokenStatus>[] = [
  { title: "Name", cell: (token) => token.Name },
  { title: "Roles", kind: "text", cell: (token) => token.Grants?.join(", ") },
  {
    title: "Created",
    kind: "text",
    cell: (token) => (
      <>
        <Ago time={token.CreatedAt} />
        {token.CreatedBy && <p class="muted">by {token.CreatedBy}</p>}
      </>
    ),
  },
  { title: "Expires", cell: (token) => <Expiry {...token} /> },
  { title: "Actions", kind: "actions", cell: (token) => <RemoveToken {...token} /> },
];

const pipelineColumns: Column<AccountStatus>[] = [
  { title: "Name", cell: (account) => account.Name },
  { title: "Roles", kind: "text", cell: (account) => account.Grants?.join(", ") },
  {
    title: "Issuer and claims",
    kind: "text",
    cell: ({ CI }) => (
      <>
        {CI?.Issuer}
        {Object.entries(CI?.Claims ?? {}).map(([name, value]) => (
          <p class="muted">{`${name}=${value}`}</p>
        ))}
      </>
    ),
  },
  { title: "Actions", kind: "actions", cell: (account) => <AccountActions {...account} /> },
];

function Programs({ Enabled, Tokens, Accounts }: PeopleView) {
  const pipelines = (Accounts ?? []).filter((account) => account.CI);
  return (
    <>
      {(Enabled || Boolean(Tokens?.length)) && (
        <Section title="Tokens">
          <Table
            label="Tokens"
            columns={tokenColumns}
            rows={Tokens ?? []}
            rowKey={(token) => token.Name}
            empty={
              <Empty title="No tokens" command="shoal token create --role operator:shop ci">
                A token lets a script deploy its stacks through the remote API, without root access to any machine.
              </Empty>
            }
          />
        </Section>
      )}
      {pipelines.length > 0 && (
        <Section title="CI pipelines">
          <Table label="CI pipelines" columns={pipelineColumns} rows={pipelines} rowKey={(account) => account.Name} />
        </Section>
      )}
    </>
  );
}

export function People() {
  const { data, error } = useView<PeopleView>("people");
  return (
    <>
      <Section title="People" actions={data?.Enabled && <TeamButtons {...data} />}>
        <ErrorNotice error={error} />
        {data ? <TeamDetails {...data} /> : !error && <p class="muted">Loading…</p>}
      </Section>
      {data && <Programs {...data} />}
    </>
  );
}
