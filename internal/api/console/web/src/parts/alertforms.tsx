// The dialogs of the alerts page. Fields are named as in the specs that they fill.

import { useState } from "preact/hooks";
import { Failure } from "../api";
import { parseDuration } from "../time";
import type { AlertRuleStatus, AlertStatus } from "../wire";
import { perform } from "./action";
import { Choice, Field, FormDialog, type Values } from "./form";

/** Returns a duration of Go, in nanoseconds, as text that parseSpan reads back. */
export function formatSpan(ns: number): string {
  const seconds = ns / 1e9;
  if (seconds === 0 || seconds % 60) return seconds + " s";
  return seconds % 3600 ? seconds / 60 + " min" : seconds / 3600 + " h";
}

function parseSpan(text: string): number {
  const ms = text.trim() === "0" ? 0 : parseDuration(text);
  if (Number.isNaN(ms)) throw new Failure(`"${text}" is not a duration: use a form like 30s, 5m, 2h or 1d.`);
  return Math.round(ms) * 1e6;
}

const trim = (values: Values) =>
  Object.fromEntries(Object.entries(values).map(([name, value]) => [name, value.trim()]));

export function SilenceDialog({ alert }: { alert?: AlertStatus }) {
  const nameOf = (kind: string) => (alert?.Subject.Kind === kind ? alert.Subject.Name : "");
  const submit = (values: Values) => perform("silence", { Silence: { ...trim(values), For: parseSpan(values.For) } });

  return (
    <FormDialog title="Add a silence" verb="Silence" onSubmit={submit}>
      <Field label="For" name="For" required defaultValue="2h" />
      <Field label="Why" name="Why" />
      <p class="muted">Receivers are not told of alerts that match all that you fill in below. A * matches any text.</p>
      <div class="halves">
        <Field label="Stack" name="Stack" defaultValue={alert?.Subject.Stack} />
        <Field label="Service" name="Service" defaultValue={nameOf("service")} />
        <Field label="Node" name="Node" defaultValue={nameOf("node")} />
        <Field label="Rule" name="Rule" defaultValue={alert?.Rule} />
      </div>
    </FormDialog>
  );
}

const receiverTypes = {
  slack: "Slack or Mattermost",
  mail: "Mail",
  webhook: "Webhook, in Alertmanager's form",
  heartbeat: "Heartbeat, a request every minute",
};

function MailFields() {
  return (
    <>
      <Field label="To" name="To" type="email" multiple required hint="Separate addresses with commas." />
      <div class="halves">
        <Field label="Mail server" name="SMTP" required placeholder="mail.example.org:587" />
        <Field label="From" name="From" placeholder="the first recipient" />
        <Field label="User" name="User" placeholder="the sender" />
        <Field label="Password" name="Data" type="password" autocomplete="new-password" />
      </div>
    </>
  );
}

export function ReceiverDialog() {
  const [type, setType] = useState("slack");
  const submit = ({ Data, To, ...values }: Values) =>
    perform("add-receiver", {
      Data,
      Receiver: { ...trim(values), Name: values.Name.trim(), Type: type, To: To?.split(",") },
    });

  return (
    <FormDialog title="Add a receiver" verb="Add" onSubmit={submit}>
      <Field label="Name" name="Name" required />
      <Choice label="Type" options={receiverTypes} onChoose={setType} />
      {type === "mail" ? (
        <MailFields />
      ) : (
        <Field label="URL" name="Data" type="url" required hint="It is stored as a secret of the swarm." />
      )}
      {type !== "heartbeat" && (
        <div class="halves">
          <Choice label="Gets" name="Level" options={{ "": "All alerts", critical: "Critical alerts" }} />
          <Field label="Of the stack" name="Stack" placeholder="any" />
        </div>
      )}
    </FormDialog>
  );
}

export function RuleDialog({ rule }: { rule?: AlertRuleStatus }) {
  const spec = rule?.Spec;

  function submit(values: Values) {
    const { Name = spec!.Name, For, Level, Off, subject, pattern, comparison, threshold } = trim(values);
    const condition = rule?.BuiltIn ? {} : { [subject]: pattern, [comparison]: threshold };
    return perform(rule ? "update-rule" : "add-rule", {
      Rule: { Name, Level, For: parseSpan(For), Off: Boolean(Off), ...condition },
    });
  }

  return (
    <FormDialog title={spec ? "Change rule " + spec.Name : "Add a rule"} verb="Save" onSubmit={submit}>
      {!rule && <Field label="Name" name="Name" required />}
      <div class="halves">
        {!rule?.BuiltIn && (
          <>
            <Choice
              label="Watch"
              name="subject"
              options={{ Service: "Services", Node: "Nodes" }}
              initial={spec?.Node && "Node"}
            />
            <Field label="Named" name="pattern" required defaultValue={spec?.Service ?? spec?.Node ?? "*"} />
            <Choice
              label="For a value"
              name="comparison"
              options={{ Above: "Above", Below: "Below" }}
              initial={spec?.Below && "Below"}
            />
            <Field
              label="Threshold"
              name="threshold"
              required
              placeholder="cpu=1.5 or memory=2G"
              defaultValue={spec?.Above ?? spec?.Below}
            />
          </>
        )}
        <Field label="Fires after" name="For" required defaultValue={spec ? formatSpan(spec.For) : "5 min"} />
        <Choice
          label="Level"
          name="Level"
          options={{ warning: "Warning", critical: "Critical" }}
          initial={spec?.Level}
        />
      </div>
      <label class="check">
        <input type="checkbox" name="Off" defaultChecked={spec?.Off} />
        Switched off
      </label>
    </FormDialog>
  );
}
