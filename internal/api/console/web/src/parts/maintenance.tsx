// The button that puts a stack's routes into maintenance, and the notice while they are.

import { useState } from "preact/hooks";
import { dateTime } from "../format";
import type { Stack } from "../wire";
import { Notice } from "./basics";
import { DialogButton } from "./dialog";
import { Choice, Field, FormDialog, TextField, type Values } from "./form";
import { perform } from "./perform";

const listAddresses = (stack: Stack) =>
  (stack.Maintenance?.Allow ?? []).map((subnet) => subnet.replace(/^([\d.]+)\/32$|\/128$/, "$1")).join(", ");

function BeginDialog({ stack }: { stack: Stack }) {
  const kept = stack.Maintenance?.HasOwnPage ? { kept: "The page of the last maintenance" } : undefined;
  const [choice, setChoice] = useState(kept ? "kept" : "plain");

  const begin = ({ Addresses, Page = "" }: Values) =>
    perform("begin-maintenance", { Target: stack.Name, Addresses, Page: choice === "kept" ? undefined : Page });

  return (
    <FormDialog title={"Start maintenance of " + stack.Name} verb="Start maintenance" danger onSubmit={begin}>
      <p>
        Visitors of the stack's sites get a maintenance page, with status 503. The tasks keep running, and published
        ports are not affected.
      </p>
      <Choice label="Page" options={{ ...kept, plain: "A plain page", own: "A new page" }} onChoose={setChoice} />
      {choice === "own" && (
        <TextField label="HTML" hint="The page cannot load files from these sites." name="Page" required />
      )}
      <Field
        label="Addresses that get through"
        hint="Optional. Addresses or subnets, separated by commas."
        name="Addresses"
        defaultValue={listAddresses(stack)}
      />
    </FormDialog>
  );
}

export function MaintenanceButton({ stack }: { stack: Stack }) {
  const { Name, Can, Maintenance, Services } = stack;
  if (!Can?.includes("begin-maintenance")) return null;

  if (Maintenance?.IsOn) {
    const title = "End maintenance of " + Name;
    return (
      <DialogButton text="End maintenance" label={title}>
        <FormDialog title={title} verb="End maintenance" onSubmit={() => perform("end-maintenance", { Target: Name })}>
          <p>Visitors reach the stack's sites again.</p>
        </FormDialog>
      </DialogButton>
    );
  }

  if (!Object.values(Services ?? {}).some((service) => service.URLs)) return null;
  return (
    <DialogButton text="Maintenance" label={"Start maintenance of " + Name}>
      <BeginDialog stack={stack} />
    </DialogButton>
  );
}

export function MaintenanceNotice({ stack }: { stack: Stack }) {
  if (!stack.Maintenance?.IsOn) return null;

  const { Since, By, HasOwnPage, SignInURL } = stack.Maintenance;
  const addresses = listAddresses(stack);
  return (
    <Notice tone="warning">
      <p>
        <strong>In maintenance</strong> since {dateTime(Since!)}
        {By && `, by ${By}`}. Visitors get {HasOwnPage ? "your" : "a plain"} maintenance page.
        {addresses && ` Clients at ${addresses} get through.`}{" "}
        {SignInURL && stack.Can?.includes("begin-maintenance") && (
          <a href={SignInURL} target="_blank" rel="noreferrer">
            Open the site as an operator
          </a>
        )}
      </p>
    </Notice>
  );
}
