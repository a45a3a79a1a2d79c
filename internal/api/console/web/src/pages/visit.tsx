// The pages of a person who has come for a site, and not for the console.

import { get, post, useLoaded } from "../api";
import { PasswordButton, SecondFactor } from "../parts/account";
import { Notice, Page } from "../parts/basics";
import type { SecondFactorStatus, SiteEntry } from "../wire";

/** Returns the parameters that a site's reverse proxy has sent along, which follow #site= in the address. */
const siteParameters = () => location.hash.slice("#site=".length);

/** Says which site has sent the browser here, if any. The link may be a stranger's, so it shows only a host name. */
export function SiteHint() {
  const parameters = new URLSearchParams(siteParameters());
  const host = location.hash.startsWith("#site=") && parameters.get("host");
  if (!host || !/^[a-z\d.-]{1,253}$/.test(host)) return null;
  if (parameters.has("signed-out")) return <p>You have signed out. Sign in again to return to {host}.</p>;
  return <p>Sign in with your team's account to open {host}.</p>;
}

/** Sends the browser back to its site, or throws why it may not enter. */
export async function enterSite() {
  const { URL } = await post<SiteEntry>("../auth/site?" + siteParameters());

  // The site's redirect keeps this fragment.
  const fragment = sessionStorage.getItem(location.hash) ?? "";
  sessionStorage.removeItem(location.hash);
  location.replace(URL + fragment);
}

async function signOut() {
  await post("../auth/logout");
  location.reload();
}

function SignOutButton() {
  return (
    <div class="controls">
      <button onClick={signOut}>Sign out</button>
    </div>
  );
}

export function SiteRefusal({ message }: { message: string }) {
  return (
    <Page title="You cannot open this site">
      <Notice tone="critical">{message}</Notice>
      <SignOutButton />
    </Page>
  );
}

/** Takes the console's place for a person whose only role is visitor. */
export function VisitorPage() {
  const user = useLoaded(() => get<SecondFactorStatus>("../auth/factor")).data?.User;
  return (
    <Page title="You are signed in">
      <div class="card padded column">
        <p>Open the address of a site that you were invited to. Your role does not include the console.</p>
        <div class="controls">
          {user && <PasswordButton user={user} />}
          <SignOutButton />
        </div>
      </div>
      {user && <SecondFactor user={user} />}
    </Page>
  );
}
