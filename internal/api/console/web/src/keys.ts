// Keyboard shortcuts. Those of a single key can be switched off (WCAG 2.1.4).

import { storedCell } from "./cell";
import { link, navigate } from "./router";

export const shortcuts = storedCell("shortcuts", "on");

/** The entries of the navigation. The key follows "g"; below lists the pages that belong to an entry. */
export const sections = [
  { page: "", title: "Overview", key: "o" },
  { page: "stacks", title: "Stacks", key: "s", below: ["stack", "edit", "connect", "service", "task"] },
  { page: "sites", title: "Sites", key: "t" },
  { page: "volumes", title: "Volumes", key: "v", below: ["files"] },
  { page: "images", title: "Images", key: "i" },
  { page: "nodes", title: "Nodes", key: "n", below: ["node", "disk"] },
  { page: "logs", title: "Logs", key: "l" },
  { page: "activity", title: "Audit log", key: "y" },
  { page: "alerts", title: "Alerts", key: "a" },
  { page: "swarms", title: "Swarms", key: "w" },
  { page: "settings", title: "Settings", key: "e" },
];

const sequenceTimeout = 3000;

/** Moves the focus to the first link or button of the next or the previous row. */
function focusRow(step: number) {
  const rows = [...document.querySelectorAll("main [data-row]:has(a, button)")];
  const index = rows.findIndex((row) => row.contains(document.activeElement));
  rows[Math.max(0, index + step)]?.querySelector<HTMLElement>("a, button")?.focus();
}

export function listenForKeys(openSearch: () => void, openHelp: () => void) {
  let sequenceEnd = 0;
  const commands: Record<string, (() => void) | undefined> = {
    "/": openSearch,
    "?": openHelp,
    g: () => (sequenceEnd = Date.now() + sequenceTimeout),
    j: () => focusRow(1),
    k: () => focusRow(-1),
    Escape: () => document.querySelector<HTMLElement>(".crumbs a:last-of-type")?.click(),
  };

  function findCommand(event: KeyboardEvent) {
    if (document.querySelector("dialog[open]") || !document.querySelector(".sidebar")) return;
    if (event.ctrlKey || event.metaKey || event.altKey)
      return event.key === "k" && !event.altKey ? openSearch : undefined;
    if (shortcuts.value !== "on" || (event.target as Element).matches("input, textarea, select")) return;

    const section = Date.now() < sequenceEnd && sections.find((s) => s.key === event.key);
    sequenceEnd = 0;
    return section ? () => navigate(link(section.page)) : commands[event.key];
  }

  addEventListener("keydown", (event) => {
    const command = findCommand(event);
    if (!command) return;

    event.preventDefault();
    command();
  });
}
