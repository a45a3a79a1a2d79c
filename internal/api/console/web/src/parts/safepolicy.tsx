// The choice whether a new stack gets the safe policy with its first operator, and what became of it.

import type { Input, Outcome } from "../wire";
import type { Values } from "./form";

export function SafePolicyField() {
  return (
    <div class="field">
      <label class="check">
        <input type="checkbox" name="safePolicy" defaultChecked />
        Give a new stack the safe policy with its first operator
      </label>
      <small>It limits memory and CPU, allows no published ports, and blocks connections to private addresses.</small>
    </div>
  );
}

/** Returns the values of a form that has a SafePolicyField, as an action's input. */
export function readSafePolicy({ safePolicy, ...others }: Values): Partial<Input> {
  return { ...others, SafePolicy: safePolicy ? undefined : false };
}

export const describePolicies = ({ Policies }: Outcome) =>
  Policies
    ? `Created the safe policy for ${Policies.join(", ")}, which an admin can change with shoal policy set.`
    : "";
