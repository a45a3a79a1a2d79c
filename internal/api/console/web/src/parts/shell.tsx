import { useEffect, useRef, useState } from "preact/hooks";
import { token } from "../api";
import type { Maybe } from "../format";
import type { TaskRow } from "../wire";
import { Dialog, openDialog } from "./dialog";

function ShellDialog({ task }: { task: TaskRow }) {
  const element = useRef<HTMLDivElement>(null);
  const [status, setStatus] = useState("Connecting…");

  useEffect(() => {
    const opened = import("./terminal").then(
      ({ openShell }) => element.current && openShell(element.current, task.ID, token.value, setStatus),
      () => setStatus("The terminal could not be loaded. Reload the page."),
    );
    return () => void opened.then((close) => close?.());
  }, []);

  return (
    <Dialog title={`Shell in ${task.Name} on ${task.Node}`} wide>
      <div class="shell">
        <div ref={element} />
      </div>
      <p class="muted">
        <span role="status">{status}</span> <kbd>Shift</kbd> <kbd>Tab</kbd> leaves the terminal.
      </p>
    </Dialog>
  );
}

export function ShellButton({ task, can }: { task: TaskRow; can: Maybe<string[]> }) {
  if (task.State !== "running" || !can?.includes("shell")) return null;
  return (
    <button aria-label={"Shell in " + task.Name} onClick={() => openDialog(<ShellDialog task={task} />)}>
      Shell
    </button>
  );
}
