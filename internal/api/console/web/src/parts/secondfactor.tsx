// The steps of signing in that follow a password: a code, setting up an authenticator app, and the recovery codes.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { post } from "../api";
import { navigate } from "../router";
import type { Enrollment, SignInForm, SignInResponse } from "../wire";
import { type Children, Command, CopyButton, Notice, Page } from "./basics";
import { closeDialog } from "./dialog";
import { Field, Form, type Values } from "./form";

/** The recovery codes that have just been made, and the address that the user was on the way to. */
let issued: { codes: string[]; address: string; confirmation?: string } | undefined;

/** Loads the page anew, so that nothing of the previous session stays. */
export function reloadAt(address: string, confirmation?: string) {
  if (confirmation) sessionStorage.setItem("confirmation", confirmation); // main.tsx shows it
  history.replaceState(null, "", address);
  location.reload();
}

function CodeField({ label }: { label: string }) {
  const hint = "The six digits from your authenticator app, or one of your recovery codes.";
  return <Field label={label} hint={hint} name="Code" autocomplete="one-time-code" required />;
}

function EnrollmentFields({ Key, QRCode }: Enrollment) {
  return (
    <>
      <p>Set up two-factor authentication: scan this QR code with an authenticator app, or enter the key by hand.</p>
      <img class="qr-code" src={QRCode} alt="QR code with the key below" width={220} height={220} />
      <Command text={Key.replace(/.{4}(?=.)/g, "$& ")} />
      <Field
        label="Code for the new key"
        hint="The six digits that the app now shows."
        name="NewCode"
        inputmode="numeric"
        autocomplete="one-time-code"
        required
      />
    </>
  );
}

interface PasswordFormProps {
  /** The path below /auth/. */
  step: "password" | "accept";
  verb: string;
  danger?: boolean;
  /** Turns the values of the children into the request. */
  read: (values: Values) => SignInForm;
  /** Where to go afterwards, if not to the current page. */
  address?: string;
  /** What to tell the user there. */
  confirmation?: string;
  children: Children;
}

/** A form with a password. If the server asks for a second factor, it asks the user and repeats the request. */
export function PasswordForm({ step, verb, danger, read, address, confirmation, children }: PasswordFormProps) {
  const [pending, setPending] = useState<{ form: SignInForm; asked: SignInResponse }>();
  const fields = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => fields.current?.querySelector("input")?.focus({ preventScroll: true }), [pending]);

  async function send(form: SignInForm) {
    const destination = address ?? location.hash;
    const response = await post<SignInResponse>("../auth/" + step, form);
    if (response.NeedsCode || response.Enrollment) return setPending({ form, asked: response });
    if (!response.RecoveryCodes) return reloadAt(destination, confirmation);

    // The codes get a page of their own, because the change of session closes this form.
    issued = { codes: response.RecoveryCodes, address: destination, confirmation };
    closeDialog();
    navigate("#recovery=", "replaceState");
  }

  if (!pending) {
    return (
      <Form key="password" verb={verb} danger={danger} onSubmit={(values) => send(read(values))}>
        {children}
      </Form>
    );
  }

  const { NeedsCode, Enrollment } = pending.asked;
  const repeat = (values: Values) => send({ ...pending.form, NewKey: Enrollment?.Key, ...values });
  return (
    <Form key="code" verb="Verify" onSubmit={repeat}>
      <div class="column" ref={fields}>
        {pending.form.Code && <Notice tone="warning">That was your last recovery code, so you need a new key.</Notice>}
        {Enrollment && <EnrollmentFields {...Enrollment} />}
        {NeedsCode && <CodeField label={Enrollment ? "Code for the old key" : "Authentication code"} />}
      </div>
    </Form>
  );
}

export function RecoveryCodesPage() {
  useLayoutEffect(() => void (issued || reloadAt("#/")), []); // a reload has lost the codes
  if (!issued) return null;

  const { codes, address, confirmation } = issued;
  return (
    <Page title="Save your recovery codes">
      <Notice tone="good">Two-factor authentication is on.</Notice>
      <div class="card padded column">
        <p>If you lose your device, sign in with one of these codes. Each works once. They are not shown again.</p>
        <ul class="recovery-codes" aria-label="Recovery codes">
          {codes.map((code) => (
            <li>
              <code>{code}</code>
            </li>
          ))}
        </ul>
        <div class="controls end">
          <CopyButton text={codes.join("\n")} />
          <button class="primary" onClick={() => reloadAt(address, confirmation)}>
            I have saved them
          </button>
        </div>
      </div>
    </Page>
  );
}
