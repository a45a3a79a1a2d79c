import { post } from "../api";
import type { Input, Outcome } from "../wire";
import { openDialog, showToast } from "./dialog";
import { RevocationDialog } from "./revocation";
import { describePolicies } from "./safepolicy";

/** Applies an action and reports its outcome. */
export async function perform(action: string, input: Partial<Input>) {
  const outcome = await post<Outcome>("actions/" + action, input);
  const message = outcome.Policies
    ? `${outcome.Message.replace(/\.$/, "")}. ${describePolicies(outcome)}`
    : outcome.Message;
  if (outcome.Revocation) openDialog(<RevocationDialog message={message} {...outcome.Revocation} />);
  else showToast(message);
}
