// The dialogs behind "/" and "?".

import { useEffect, useState } from "preact/hooks";
import { matches, sortedByName } from "../format";
import { sections } from "../keys";
import { useView } from "../live";
import { serviceActions } from "../pages/service";
import { link, navigate } from "../router";
import type { Overview, ServiceRow } from "../wire";
import { openAction } from "./action";
import { type Children, Facts } from "./basics";
import { PromoteDialog } from "./canary";
import { closeDialog, Dialog, openDialog } from "./dialog";

const maxEntries = 9;

interface Entry {
  text: string;
  kind: string;
  run: () => void;
}

const place = (kind: string, text: string, address: string): Entry => ({ kind, text, run: () => navigate(address) });

const promotion = ({ Name }: ServiceRow): Entry => ({
  kind: "command",
  text: "Promote " + Name,
  run: () => openDialog(<PromoteDialog name={Name} />),
});

function findEntries(query: string, overview?: Overview): Entry[] {
  const pages = sections.map((s) => place("page", s.title, link(s.page)));
  if (!query) return pages;

  const services = sortedByName(overview?.Services);
  const stacks = [...new Set(services.map((s) => s.Stack))].filter(Boolean);
  const hosts = [...new Set(services.flatMap((s) => s.URLs ?? []).map((url) => url.replace(/^\w+:\/\//, "")))];
  const changeable = overview?.Can?.length ? services : [];
  const entries = [
    ...pages,
    ...stacks.map((name) => place("stack", name, link("stack", name))),
    ...services.map((s) => place("service", s.Name, link("service", s.Name))),
    ...sortedByName(overview?.Nodes).map((n) => place("node", n.Name, link("node", n.ID))),
    ...hosts.map((host) => place("site", host, link("sites", "", { filter: host }))),
    ...services.map((s) => place("logs", "Logs of " + s.Name, link("logs", "", { q: "service:" + s.Name }))),
    ...changeable.filter((s) => s.State === "canary").map(promotion),
    ...changeable
      .flatMap(serviceActions)
      .map((action) => ({ kind: "command", text: action.title, run: () => openAction(action) })),
  ];

  const found = entries
    .filter((entry) => matches(query, entry.text))
    .sort((a, b) => +(b.text === query) - +(a.text === query));
  return [...found.slice(0, maxEntries), place("logs", `Search the logs for ${query}`, link("logs", "", { q: query }))];
}

export function Palette() {
  const [{ query, index }, setState] = useState({ query: "", index: 0 });
  const entries = findEntries(query.trim(), useView<Overview>("overview").data);
  const selected = Math.min(index, entries.length - 1);
  useEffect(() => void document.getElementById("entry-" + selected)?.scrollIntoView({ block: "nearest" }), [selected]);

  function choose(entry: Entry) {
    closeDialog();
    entry.run();
  }

  function handleKey(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: entries.length - 1 }[event.key];
    if (!step && event.key !== "Enter") return;

    event.preventDefault();
    if (step) setState({ query, index: (selected + step) % entries.length });
    else choose(entries[selected]);
  }

  return (
    <Dialog title="Go to">
      <input
        type="text"
        role="combobox"
        aria-label="Name or command"
        aria-expanded
        aria-controls="entries"
        aria-activedescendant={"entry-" + selected}
        placeholder="A service, a node, or a command like scale api"
        spellcheck={false}
        autocomplete="off"
        value={query}
        onInput={(event) => setState({ query: event.currentTarget.value, index: 0 })}
        onKeyDown={handleKey}
      />
      <ul id="entries" class="entries" role="listbox" aria-label="Results">
        {entries.map((entry, i) => (
          <li id={"entry-" + i} role="option" aria-selected={i === selected} onClick={() => choose(entry)}>
            {entry.text}
            <small>{entry.kind}</small>
          </li>
        ))}
      </ul>
    </Dialog>
  );
}

export function KeyHelp() {
  const keys = [
    ["Go to, or run a command", "/"],
    ["Next and previous row", "j k"],
    ["Open the row", "Enter"],
    ["Close, or go up a page", "Esc"],
    ...sections.map((s) => [s.title, "g " + s.key]),
  ];

  return (
    <Dialog title="Keyboard shortcuts">
      <Facts
        of={keys.map(([what, sequence]): [string, Children] => [
          what,
          sequence.split(" ").map((key) => <kbd>{key}</kbd>),
        ])}
      />
      <p class="muted">
        You can disable these shortcuts in Settings. <kbd>Ctrl</kbd>
        <kbd>k</kbd> always opens Go to.
      </p>
    </Dialog>
  );
}
