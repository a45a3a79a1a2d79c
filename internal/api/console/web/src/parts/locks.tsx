// The addresses that must keep a login, an IP allowlist, a bind address or an egress list.

import { useView } from "../live";
import type { LockRow, Locks } from "../wire";
import { Badge, Section } from "./basics";
import { DialogButton } from "./dialog";
import { FormDialog } from "./form";
import { perform } from "./perform";
import { type Column, Table } from "./table";

/** A lock together with the unlock that waits for its address, or such an unlock alone. */
type Row = LockRow & { waiting?: LockRow };

function joinUnlocks(all: LockRow[]): Row[] {
  const opens = (unlock: LockRow, lock: LockRow) =>
    !unlock.Class && unlock.Address === lock.Address && (!unlock.Stack || unlock.Stack === lock.Stack);
  return all
    .filter((row) => row.Class || !all.some((lock) => lock.Class && opens(row, lock)))
    .map((row) => ({ ...row, waiting: all.find((unlock) => opens(unlock, row)) }));
}

function State({ State: state, waiting }: Row) {
  if (waiting) return <Badge state="unlocked for the next change" tone="warning" />;
  if (state === "blocking") return <Badge state="missing, so 503" tone="critical" />;
  return state === "live" ? <Badge state="in force" tone="good" /> : <span class="muted">not in use</span>;
}

const effects: Record<string, string> = {
  live: "Its check stays for now. The next change of the stack may remove it, whoever makes that change.",
  kept: "Its check is gone, and nothing serves it. From now on, a deploy may serve it to anybody.",
  blocking: "Its check is gone, so it responds with 503. It opens at once, without that check.",
};

function UnlockButton({ Address, Stack = "", State: state, NeedsAdmin, waiting }: Row) {
  if (waiting ? waiting.NeedsAdmin : NeedsAdmin) return <span class="muted">Requires an admin</span>;

  if (waiting) {
    const title = "Undo unlock of " + Address;
    const undo = () => perform("undo-unlock", { Target: waiting.Stack ?? "", Address });
    return (
      <DialogButton text="Undo unlock" label={title}>
        <FormDialog title={title} verb="Undo unlock" onSubmit={undo}>
          <p>No change has used the unlock. Shoal will again refuse a change that opens this address.</p>
        </FormDialog>
      </DialogButton>
    );
  }

  const title = "Unlock " + Address;
  return (
    <DialogButton text="Unlock" label={title}>
      <FormDialog title={title} verb="Unlock" danger onSubmit={() => perform("unlock", { Target: Stack, Address })}>
        <p>{effects[state]}</p>
      </FormDialog>
    </DialogButton>
  );
}

const columns: Column<Row>[] = [
  { title: "Locked address", cell: (l) => l.Address },
  { title: "Service", kind: "text", cell: (l) => l.Service ?? l.Stack ?? "any" },
  {
    title: "Must keep",
    kind: "text",
    cell: (l) => (
      <div>
        {l.Class ?? "nothing"}
        {l.Exceptions && <p class="muted">except {l.Exceptions.join(", ")}</p>}
      </div>
    ),
  },
  { title: "State", cell: State },
  { title: "Actions", kind: "actions", cell: UnlockButton },
];

/** Lists the locks of a stack. Without one, it lists those that no stack's page has. */
export function LocksSection({ stack = "" }: { stack?: string }) {
  const locks = useView<Locks>("locks/" + stack).data?.Locks;
  if (!locks?.length) return null;

  const title = stack ? "Locks" : "Locks of removed stacks and single services";
  return (
    <Section title={title}>
      <Table
        label={title}
        columns={columns}
        rows={joinUnlocks(locks)}
        rowKey={(l) => [l.Address, l.Class, l.Stack].join(" ")}
        pageSize={10}
      />
    </Section>
  );
}
