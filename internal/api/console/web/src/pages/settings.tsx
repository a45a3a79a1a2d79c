import { asFailure, post } from "../api";
import { useCell } from "../cell";
import { shortcuts } from "../keys";
import { useStatus } from "../live";
import { PasswordButton, SecondFactor } from "../parts/account";
import { Page, Section } from "../parts/basics";
import { openDialog, showToast } from "../parts/dialog";
import { KeyHelp } from "../parts/palette";
import { People } from "../parts/people";
import { reloadAt } from "../parts/secondfactor";
import { theme } from "../theme";

const themes = { system: "System", light: "Light", dark: "Dark" };

function Preferences() {
  const chosen = useCell(theme);
  return (
    <Section title="In this browser">
      <div class="card padded column">
        <div class="heading">
          Colors
          <div class="segments" role="group" aria-label="Colors">
            {Object.entries(themes).map(([value, text]) => (
              <button aria-pressed={value === chosen} onClick={() => theme.set(value)}>
                {text}
              </button>
            ))}
          </div>
        </div>
        <div class="heading">
          <label class="check">
            <input
              type="checkbox"
              checked={useCell(shortcuts) === "on"}
              onChange={(event) => shortcuts.set(event.currentTarget.checked ? "on" : "off")}
            />
            Single-key shortcuts
          </label>
          <button onClick={() => openDialog(<KeyHelp />)}>List the shortcuts</button>
        </div>
      </div>
    </Section>
  );
}

const signOut = () =>
  post("../auth/logout").then(
    () => reloadAt("#/"),
    (error) => showToast(asFailure(error).message),
  );

export function SettingsPage() {
  const status = useStatus();
  return (
    <Page
      title="Settings"
      summary={status?.User && `You are ${status.User} (${status.Roles})`}
      actions={
        <>
          {status?.HasPassword && <PasswordButton user={status.User} />}
          {status?.User && <button onClick={signOut}>Sign out</button>}
        </>
      }
    >
      {status?.HasPassword && <SecondFactor user={status.User} />}
      {status?.Admin && !status.Unavailable && <People />}
      <Preferences />
      <p>
        <a href="assets/licenses.txt">Licenses of the libraries in this page</a>
      </p>
    </Page>
  );
}
