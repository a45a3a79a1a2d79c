// The way into a team's console. Under `shoal console` there is none but a new link.

import { get, post, useLoaded } from "../api";
import { useCell } from "../cell";
import { isVisitor, live } from "../live";
import { NewPasswordFields, readNewPassword } from "../parts/account";
import { Empty, Loaded, Notice, Page } from "../parts/basics";
import { Field, type Values } from "../parts/form";
import { PasswordForm, RecoveryCodesPage } from "../parts/secondfactor";
import { route } from "../router";
import type { SignInForm, SignInOptions } from "../wire";
import { ConfirmLogin } from "./confirm";
import { hasDrafts } from "./edit";
import { enterSite, SiteHint, SiteRefusal, VisitorPage } from "./visit";

function Invitation({ secret }: { secret: string }) {
  const invited = useLoaded(() => post<SignInForm>("../auth/invitation", { Key: secret }));

  const read = (values: Values) => ({ Key: secret, Password: readNewPassword(values) });

  return (
    <Loaded from={invited}>
      {({ Name }) => (
        <Page title="Choose a password">
          <div class="card padded">
            <PasswordForm step="accept" verb="Save and sign in" read={read} address="#/">
              <Field label="Name" autocomplete="username" value={Name} readOnly />
              <NewPasswordFields label="Password" />
            </PasswordForm>
          </div>
        </Page>
      )}
    </Loaded>
  );
}

function Ways({ Password, Provider, Refusal }: SignInOptions) {
  return (
    <Page title="Sign in">
      <SiteHint />
      {hasDrafts() && (
        <Notice tone="warning">
          This tab has a Compose file that you have not deployed, and signing in here discards it. To keep it,{" "}
          <a href={location.pathname} target="_blank">
            sign in in a new tab
          </a>{" "}
          and then return.
        </Notice>
      )}
      {Refusal && <Notice tone="critical">{Refusal}</Notice>}
      {Provider && (
        <a class="button" href={"auth/oidc?page=" + encodeURIComponent(location.hash.slice(1))}>
          Sign in with {Provider}
        </a>
      )}
      {Password && (
        <div class="card padded">
          <PasswordForm step="password" verb="Sign in" read={(values) => values}>
            <Field label="Name" name="Name" autocomplete="username" required />
            <Field label="Password" name="Password" type="password" autocomplete="current-password" required />
          </PasswordForm>
        </div>
      )}
      {!Password && !Provider && (
        <Empty title="Nobody can sign in yet" command="shoal console user create --role admin NAME">
          To create the first invitation, run this command on a manager:
        </Empty>
      )}
    </Page>
  );
}

function TeamSignIn() {
  const options = useLoaded(() => get<SignInOptions>("../auth/options"));
  return <Loaded from={options}>{(ways) => <Ways {...ways} />}</Loaded>;
}

/** Returns to the site that has sent the browser here. After a sign-in the page loads anew, and tries again. */
function SiteSignIn() {
  const { error } = useLoaded(enterSite);
  if (error?.status === 401) return <TeamSignIn />;
  return error ? <SiteRefusal message={error.message} /> : <Loaded from={{}}>{() => null}</Loaded>;
}

export function SignInPage() {
  useCell(route);
  const { failure } = useCell(live);
  const signedOut = failure?.status === 401;
  if (location.hash === "#recovery=") return <RecoveryCodesPage />;
  if (location.hash.startsWith("#site=")) return <SiteSignIn key={location.hash} />;
  if (location.hash.startsWith("#login=") && !signedOut) return <ConfirmLogin key={location.hash} />;

  const secret = /^#invite=(\w*)/.exec(location.hash)?.[1];
  if (secret === undefined && isVisitor(failure)) return <VisitorPage />;
  if (location.protocol === "https:")
    return secret === undefined ? <TeamSignIn /> : <Invitation key={secret} secret={secret} />;

  return (
    <Page title="Sign in">
      <Empty title="This page needs a new link" command="shoal console">
        Each link works once, and only while the command that printed it is running. To get a new link, press Enter in
        that terminal, or run the command again:
      </Empty>
    </Page>
  );
}
