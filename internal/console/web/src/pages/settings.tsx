import { useCell } from "../cell";
import { shortcuts } from "../keys";
import { Page, Section } from "../parts/basics";
import { openDialog } from "../parts/dialog";
import { KeyHelp } from "../parts/palette";
import { theme } from "../theme";

const themes = { system: "As the system", light: "Light", dark: "Dark" };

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

export function SettingsPage() {
  return (
    <Page title="Settings">
      <Preferences />
      <p>
        <a href="assets/licenses.txt">Licenses of the libraries in this page</a>
      </p>
    </Page>
  );
}
