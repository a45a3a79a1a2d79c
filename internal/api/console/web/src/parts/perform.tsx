import { post } from "../api";
import type { Input, Outcome } from "../wire";
import { openDialog, showToast } from "./dialog";
import { RevocationDialog } from "./revocation";

/** Applies an action and reports its outcome. */
export async function perform(action: string, input: Partial<Input>) {
  const { Message, Revocation } = await post<Outcome>("actions/" + action, input);
  if (Revocation) openDialog(<RevocationDialog message={Message} {...Revocation} />);
  else showToast(Message);
}
