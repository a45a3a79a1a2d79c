// What every user with a password can change about their own account, whatever their role.

import { Failure, get, useLoaded } from "../api";
import type { SecondFactorStatus, SignInForm } from "../wire";
import { ErrorNotice, Section } from "./basics";
import { Dialog, DialogButton } from "./dialog";
import { Field, type Values } from "./form";
import { PasswordForm } from "./secondfactor";

export function NewPasswordFields({ label }: { label: string }) {
  return (
    <>
      <Field
        label={label}
        hint="At least 15 characters. A few random words will do."
        name="Chosen"
        type="password"
        autocomplete="new-password"
        required
      />
      <Field label="Repeat the password" name="Repeated" type="password" autocomplete="new-password" required />
    </>
  );
}

export function readNewPassword({ Chosen, Repeated }: Values): string {
  if (Chosen !== Repeated) throw new Failure("The passwords do not match.");
  return Chosen;
}

function CurrentPasswordField() {
  return <Field label="Current password" name="Password" type="password" autocomplete="current-password" required />;
}

export function PasswordButton({ user }: { user: string }) {
  const read = (values: Values) => ({ Name: user, Password: values.Password, NewPassword: readNewPassword(values) });

  return (
    <DialogButton text="Change password">
      <Dialog title="Change your password">
        <PasswordForm step="password" verb="Save" read={read} confirmation="Your password is changed.">
          <CurrentPasswordField />
          <NewPasswordFields label="New password" />
          <p class="muted">This signs you out in all other browsers.</p>
        </PasswordForm>
      </Dialog>
    </DialogButton>
  );
}

function SecondFactorButton({ text, title, form }: { text: string; title: string; form: SignInForm }) {
  return (
    <DialogButton text={text} label={title}>
      <Dialog title={title}>
        <PasswordForm step="password" verb="Continue" read={(values) => ({ ...form, ...values })}>
          <CurrentPasswordField />
          <p class="muted">This change signs you out in all other browsers.</p>
        </PasswordForm>
      </Dialog>
    </DialogButton>
  );
}

export function SecondFactor({ user }: { user: string }) {
  const { data, error } = useLoaded(() => get<SecondFactorStatus>("../auth/factor"));
  const button = (text: string, form: SignInForm) => (
    <SecondFactorButton text={text} title={text + " your second factor"} form={{ Name: user, ...form }} />
  );

  return (
    <Section title="Two-factor authentication">
      <ErrorNotice error={error} />
      {data && (
        <div class="card padded heading">
          {data.Enrolled
            ? `On. Unused recovery codes: ${data.RecoveryCodes}. To get new codes, replace the factor.`
            : "Off. Your password alone is enough to sign in."}
          <div class="controls">
            {button(data.Enrolled ? "Replace" : "Set up", { Enroll: true })}
            {data.Enrolled && button("Remove", { Unenroll: true })}
          </div>
        </div>
      )}
    </Section>
  );
}
