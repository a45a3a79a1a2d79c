// The dialogs of the alerts page. Fields are named as in the specs that they fill.

import { useState } from "preact/hooks";
import { Failure } from "../api";
import { parseDuration } from "../time";
import type { AlertRuleSpec, AlertRuleStatus, AlertStatus } from "../wire";
import { Choice, Field, FormDialog, type Values } from "./form";
import { perform } from "./perform";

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
      <Field label="Duration" name="For" required defaultValue="2h" />
      <Field label="Reason" name="Why" />
      <p class="muted">
        Shoal does not send notifications for alerts that match every field that you fill in below. A * matches any
        text.
      </p>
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
  webhook: "Webhook, in Alertmanager's format",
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
        <Field label="URL" name="Data" type="url" required hint="The URL is stored as a secret." />
      )}
      {type !== "heartbeat" && (
        <div class="halves">
          <Choice label="Receives" name="Level" options={{ "": "All alerts", critical: "Critical alerts" }} />
          <Field label="Only for stack" name="Stack" placeholder="any" />
        </div>
      )}
    </FormDialog>
  );
}

/** What a rule can watch, as its text and an example of a threshold. */
const commonMeasures = {
  cpu: ["Cores in use", "1.5"],
  cpu_peak: ["Cores in use, peak", "1.5"],
  memory: ["Memory", "2G"],
  memory_peak: ["Memory, peak", "2G"],
  tasks: ["Tasks", "10"],
  received: ["Bytes received per second", "10M"],
  sent: ["Bytes sent per second", "10M"],
  read: ["Bytes read per second", "10M"],
  written: ["Bytes written per second", "10M"],
};

const measures: Record<string, Record<string, string[]>> = {
  Service: {
    ...commonMeasures,
    connections: ["Connections", "100"],
    task_cpu_peak: ["Cores of the busiest task", "1.5"],
    task_memory_peak: ["Memory of the largest task", "2G"],
    limit_peak: ["Share of a task's memory limit", "80%"],
    requests: ["Requests per second", "100"],
    error_share: ["Share of failed requests", "5%"],
    p50: ["Latency, p50", "100ms"],
    p95: ["Latency, p95", "500ms"],
    p99: ["Latency, p99", "2s"],
  },
  Node: {
    ...commonMeasures,
    swap: ["Swap in use", "500M"],
    iowait: ["Cores waiting for disks", "0.5"],
    steal: ["Cores stolen by the host", "0.5"],
    pressure: ["Share of time waiting for memory", "10%"],
    disk: ["Disk in use", "50G"],
    inodes: ["Inodes in use", "1000000"],
  },
};

function ConditionFields({ spec }: { spec?: AlertRuleSpec }) {
  const [name = "cpu", threshold] = (spec?.Above ?? spec?.Below)?.split("=").map((part) => part.trim()) ?? [];
  const [subject, setSubject] = useState(spec?.Node ? "Node" : "Service");
  const [chosen, setChosen] = useState(name.toLowerCase().replaceAll("-", "_"));
  const measure = chosen in measures[subject] ? chosen : "cpu";

  return (
    <>
      <Choice
        label="Watch"
        name="subject"
        options={{ Service: "Services", Node: "Nodes" }}
        initial={subject}
        onChoose={setSubject}
      />
      <Field label="Matching name" name="pattern" required defaultValue={spec?.Service ?? spec?.Node ?? "*"} />
      <Choice
        key={subject}
        label="Metric"
        name="measure"
        options={Object.fromEntries(Object.entries(measures[subject]).map(([name, [text]]) => [name, text]))}
        initial={measure}
        onChoose={setChosen}
      />
      <Choice
        label="Comparison"
        name="comparison"
        options={{ Above: "Above", Below: "Below" }}
        initial={spec?.Below && "Below"}
      />
      <Field
        label="Threshold"
        name="threshold"
        required
        placeholder={"such as " + measures[subject][measure][1]}
        defaultValue={threshold}
      />
    </>
  );
}

export function RuleDialog({ rule }: { rule?: AlertRuleStatus }) {
  const spec = rule?.Spec;

  function submit(values: Values) {
    const { Name = spec!.Name, For, Level, Off, subject, pattern, measure, comparison, threshold } = trim(values);
    const condition = rule?.BuiltIn ? {} : { [subject]: pattern, [comparison]: `${measure}=${threshold}` };
    return perform(rule ? "update-rule" : "add-rule", {
      Rule: { Name, Level, For: parseSpan(For), Off: Boolean(Off), ...condition },
    });
  }

  return (
    <FormDialog title={spec ? "Change rule " + spec.Name : "Add a rule"} verb="Save" onSubmit={submit}>
      {!rule && <Field label="Name" name="Name" required />}
      <div class="halves">
        {!rule?.BuiltIn && <ConditionFields spec={spec} />}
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
        Disabled
      </label>
    </FormDialog>
  );
}
